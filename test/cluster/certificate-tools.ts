// Certificates from the tools that operators use, made by each tool's usual commands.

/**
 * Shell scripts that run in one directory. `ca` and `renewCa` leave ca.pem, the second with the
 * same key. `leaves` and `renewLeaves` leave NAME.pem and NAME-key.pem for server, peer and client.
 */
export interface Recipe {
  readonly ca: string;
  readonly leaves: string;
  /** `leaves` again by default. */
  readonly renewLeaves?: string;
  readonly renewCa: string;
}

const forEachLeaf = (script: string): string =>
  `for name in server peer client; do ${script}\ndone`;

const OPENSSL_CA = 'openssl req -x509 -new -key ca.key -subj /CN=etcd-ca -days 3650 -out ca.pem';

function openssl(newKey: string, extensions: readonly string[]): Recipe {
  return {
    ca: `openssl ${newKey} >ca.key; ${OPENSSL_CA}`,
    leaves: forEachLeaf(`
      printf '%s\\n' subjectAltName=IP:127.0.0.1 ${extensions.join(' ')} >extensions
      openssl ${newKey} >$name-key.pem
      openssl req -new -key $name-key.pem -subj /CN=$name |
        openssl x509 -req -CA ca.pem -CAkey ca.key -CAcreateserial -extfile extensions >$name.pem`),
    renewCa: OPENSSL_CA,
  };
}

const CFSSL_CONFIG = JSON.stringify({
  signing: {
    default: {
      expiry: '8760h',
      usages: ['signing', 'key encipherment', 'server auth', 'client auth'],
    },
  },
});

/** With a version and an address, kubeadm looks nothing up. The address is for documentation. */
const KUBEADM_CONFIG = `
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: { advertiseAddress: 192.0.2.1 }
nodeRegistration: { name: localhost, criSocket: 'unix://$PWD/none' }
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.34.0
certificatesDir: $PWD
`;

const kubeadmLeaves = (command: string, flags = ''): string =>
  forEachLeaf(`
    file=\${name/client/healthcheck-client}
    kubeadm ${command} etcd-$file --config config ${flags}
    cp etcd/$file.crt $name.pem; cp etcd/$file.key $name-key.pem`);

const keytool = (alias: string): string =>
  `keytool -J-XX:TieredStopAtLevel=1 -keystore ${alias}.p12 -storepass secret -alias ${alias}`;
const EASYRSA = '/usr/share/easy-rsa/easyrsa --batch';

/** Neither kubeadm nor Debian's easy-rsa can renew a CA. */
const signedAgain = (cert: string, key: string): string =>
  `openssl x509 -in ${cert} -key ${key} -days 4000 -set_serial 4711 -out ca.pem; cp ca.pem ${cert}`;

export const RECIPES: Readonly<Record<string, Recipe>> = {
  'OpenSSL with P-256': openssl('ecparam -name prime256v1 -genkey', []),
  "OpenSSL by Kubernetes' recipe": openssl('genrsa 2048', [
    'authorityKeyIdentifier=keyid,issuer:always',
    'basicConstraints=CA:FALSE',
    'keyUsage=keyEncipherment,dataEncipherment',
    'extendedKeyUsage=serverAuth,clientAuth',
  ]),
  cfssl: {
    ca: `echo '${CFSSL_CONFIG}' >config
      echo '{"CN":"etcd-ca","key":{"algo":"rsa","size":2048}}' >ca.json
      cfssl gencert -initca ca.json | cfssljson -bare ca`,
    leaves: forEachLeaf(`
      echo '{"CN":"'$name'","hosts":["127.0.0.1"],"key":{"algo":"ecdsa","size":256}}' |
        cfssl gencert -ca ca.pem -ca-key ca-key.pem -config config - | cfssljson -bare $name`),
    renewCa: 'cfssl gencert -renewca -ca ca.pem -ca-key ca-key.pem | cfssljson -bare ca',
  },
  kubeadm: {
    ca: `echo "${KUBEADM_CONFIG}" >config
      kubeadm init phase certs etcd-ca --config config; cp etcd/ca.crt ca.pem`,
    leaves: kubeadmLeaves('init phase certs'),
    renewLeaves: kubeadmLeaves('certs renew', '--kubeconfig $PWD/none'),
    renewCa: signedAgain('etcd/ca.crt', 'etcd/ca.key'),
  },
  keytool: {
    ca: `${keytool('ca')} -genkeypair -keyalg RSA -dname CN=etcd-ca -ext bc:c
      ${keytool('ca')} -exportcert -rfc >ca.pem`,
    leaves: forEachLeaf(`
      rm -f $name.p12
      ${keytool('$name')} -genkeypair -keyalg EC -dname CN=$name
      ${keytool('$name')} -certreq | ${keytool('ca')} -gencert -ext san=ip:127.0.0.1 -rfc >$name.pem
      openssl pkcs12 -in $name.p12 -passin pass:secret -nocerts -nodes >$name-key.pem`),
    renewCa: `${keytool('ca')} -selfcert -validity 400 -ext bc:c
      ${keytool('ca')} -exportcert -rfc >ca.pem`,
  },
  'easy-rsa': {
    ca: `${EASYRSA} init-pki; ${EASYRSA} build-ca nopass; cp pki/ca.crt ca.pem`,
    leaves: forEachLeaf(`
      [ ! -e $name.pem ] || ${EASYRSA} revoke $name superseded
      ${EASYRSA} --subject-alt-name=IP:127.0.0.1 build-\${name/peer/serverClient}-full $name nopass
      cp pki/issued/$name.crt $name.pem; cp pki/private/$name.key $name-key.pem`),
    renewCa: signedAgain('pki/ca.crt', 'pki/private/ca.key'),
  },
};
