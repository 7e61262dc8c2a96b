/** The page of a learner, which serves no keys. It links to the web UI of each voting member. */

import type { ComponentChildren } from 'preact';
import type { Gateway, Member } from './gateway.ts';
import { Progress, useQuery } from './query.tsx';
import { nameOf } from './reach.ts';

interface LearnerProps {
  readonly gateway: Gateway;
  /** The login form, or false. With authentication, only a user may list the members. */
  readonly children: ComponentChildren;
}

export function Learner({ gateway, children: form }: LearnerProps) {
  return (
    <main class="pane">
      <h1>This member is a learner</h1>
      <p>
        It serves no keys until it is promoted.{' '}
        {form ? 'Log in to see the voting members.' : 'Open a voting member:'}
      </p>
      {form || <Voters gateway={gateway} />}
    </main>
  );
}

function Voters({ gateway }: { gateway: Gateway }) {
  const members = useQuery(() => gateway.members(), gateway);
  return (
    <>
      <Progress of={members} />
      <ul>{members.data?.filter(({ isLearner }) => !isLearner).flatMap(linksTo)}</ul>
    </>
  );
}

function linksTo(member: Member) {
  const urls = member.clientUrls.filter((url) => /^https?:\/\//.test(url));
  return urls.map((url) => (
    <li>
      <a href={`${url}/ui/${location.hash}`}>
        {nameOf(member)} at {url}
      </a>
    </li>
  ));
}
