// One API server for all tests, rewound after each. Add the package etcdtest to your module,
// copy this file, and run:
//
//	go test ./...
package example

import (
	"bytes"
	"cmp"
	"encoding/json"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	"etcd-node.invalid/etcdtest"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
)

// The API server's own bookkeeping, and the namespaces that it creates in the background.
var notRewound = []string{
	"compact_rev_key", "/registry/masterleases/", "/registry/leases/kube-system/apiserver-",
	"/registry/namespaces/kube-",
}

// Fields is the body of a request to the control API.
type Fields = etcdtest.Fields

// Kube is an API server and its etcd.
type Kube struct {
	Config *rest.Config
	Store  etcdtest.Handle
	Link   etcdtest.Handle // The API server's connection to the store.
}

// StartKube replaces env.Start, which would start an etcd of its own. It lasts as long as t.
func StartKube(t testing.TB, env *envtest.Environment) (k Kube) {
	k.Store = etcdtest.StartStore(t, etcdtest.Options{})
	k.Link = k.Store.Call(t, "link", nil)

	var err error
	server := env.ControlPlane.GetAPIServer()
	server.Path = cmp.Or(server.Path, filepath.Join(os.Getenv("KUBEBUILDER_ASSETS"), "kube-apiserver"))
	server.StartTimeout = 2 * time.Minute
	server.EtcdURL, err = url.Parse(k.Link.ClientURLs[0])
	check(t, err)
	check(t, server.Start())
	t.Cleanup(func() { check(t, server.Stop()) })

	admin := envtest.User{Name: "admin", Groups: []string{"system:masters"}}
	user, err := env.ControlPlane.AddUser(admin, &rest.Config{QPS: -1})
	check(t, err)
	env.Config, env.UseExistingCluster = user.Config(), new(true)
	k.Config, err = env.Start() // Installs the environment's CRDs and webhooks.
	check(t, err)
	t.Cleanup(func() { check(t, env.Stop()) })
	return k
}

// Run runs a subtest, and rewinds after its own cleanups have stopped its controllers.
// If it fails, the API server's last calls to etcd are printed.
func (k Kube) Run(t *testing.T, name string, test func(*testing.T, Kube)) {
	t.Run(name, func(t *testing.T) {
		t.Cleanup(k.Checkpoint(t))
		k.Store.LogOnFailure(t)
		test(t, k)
	})
}

// Checkpoint returns a function that brings back the present objects.
func (k Kube) Checkpoint(t testing.TB) (rewind func()) {
	id := k.Store.Call(t, "checkpoint", Fields{"exclude": notRewound}).Checkpoint.ID
	// The API server's watch cache takes a revision as complete at its first event.
	return func() { k.Store.Call(t, "rewind", Fields{"checkpoint": id, "revisionPerKey": true}) }
}

// Compact discards all history. It writes first, because etcd keeps the latest revision.
func (k Kube) Compact(t testing.TB) {
	revision := k.postKV(t, "put", Fields{"key": []byte("compacted")})
	k.postKV(t, "compaction", Fields{"revision": revision})
}

// postKV calls etcd's JSON gateway, and returns the revision of the response.
func (k Kube) postKV(t testing.TB, method string, fields Fields) string {
	body, err := json.Marshal(fields)
	check(t, err)
	client := http.Client{Timeout: time.Minute}
	response, err := client.Post(k.Store.ClientURLs[0]+"/v3/kv/"+method, "application/json", bytes.NewReader(body))
	check(t, err)
	defer response.Body.Close()
	var result struct {
		Header  struct{ Revision string }
		Message string
	}
	check(t, json.NewDecoder(response.Body).Decode(&result))
	if response.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s", method, result.Message)
	}
	return result.Header.Revision
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
