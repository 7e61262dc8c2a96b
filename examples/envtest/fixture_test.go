// One API server for all tests, rewound after each. Copy this file, and run:
//
//	etcd-node run --control -- go test ./...
package example

import (
	"bytes"
	"cmp"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
)

// The API server's own bookkeeping, and the namespaces that it creates in the background.
var notRewound = []string{
	"compact_rev_key", "/registry/masterleases/", "/registry/leases/kube-system/apiserver-",
	"/registry/namespaces/kube-",
}

// Fields is the body of a request.
type Fields map[string]any

// Response has the fields of the control API's responses that the tests use.
type Response struct {
	Path       string
	ClientURLs []string
	Hits       int
	IsActive   bool
	Checkpoint struct{ ID string }
	Log        struct{ Text string }
	Header     struct{ Revision string }
}

// Kube is an API server and its etcd.
type Kube struct {
	Config *rest.Config
	Store  Response
	Link   Response // The API server's connection to the store.
}

// StartKube replaces env.Start, which would start an etcd of its own. It lasts as long as t.
func StartKube(t testing.TB, env *envtest.Environment) (k Kube) {
	if os.Getenv("ETCD_CONTROL_URL") == "" {
		t.Fatal("run the tests with: etcd-node run --control -- go test ./...")
	}
	k.Store = control(t, "POST", "/stores", nil)
	t.Cleanup(func() { control(t, "DELETE", k.Store.Path, nil) })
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
		t.Cleanup(func() {
			if t.Failed() {
				t.Log(k.Store.Call(t, "callLog", Fields{"last": 30}).Log.Text)
			}
		})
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
	kv := k.Store.ClientURLs[0] + "/v3/kv/"
	revision := send(t, "POST", kv+"put", "", Fields{"key": []byte("compacted")}).Header.Revision
	send(t, "POST", kv+"compaction", "", Fields{"revision": revision})
}

// Call executes an operation of a store, link or fault.
func (r Response) Call(t testing.TB, operation string, fields Fields) Response {
	return control(t, "POST", r.Path+"/"+operation, fields)
}

// Inject starts a fault. It ends with the test, which fails if nothing met the fault.
func (r Response) Inject(t testing.TB, operation string, fields Fields) Response {
	fault := r.Call(t, operation, fields)
	t.Cleanup(func() {
		state := control(t, "GET", fault.Path, nil)
		if state.Hits == 0 {
			t.Errorf("this fault was never hit, so it tested nothing: %s %v", operation, fields)
		}
		if state.IsActive {
			fault.Call(t, "clear", nil)
		}
	})
	return fault
}

func control(t testing.TB, method, path string, fields Fields) Response {
	authorization := "Bearer " + os.Getenv("ETCD_CONTROL_TOKEN")
	return send(t, method, os.Getenv("ETCD_CONTROL_URL")+path, authorization, fields)
}

func send(t testing.TB, method, address, authorization string, fields Fields) (result Response) {
	var body bytes.Buffer
	if fields != nil {
		check(t, json.NewEncoder(&body).Encode(fields))
	}
	request, err := http.NewRequest(method, address, &body)
	check(t, err)
	request.Header.Set("Authorization", authorization)
	response, err := (&http.Client{Timeout: time.Minute}).Do(request)
	check(t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	check(t, err)
	if response.StatusCode != http.StatusOK {
		t.Fatalf("%s %s: %s", method, address, text)
	}
	check(t, json.Unmarshal(text, &result))
	return result
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
