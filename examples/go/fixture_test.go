// A fresh etcd for each test. Copy this file, and run: etcd-node run --control -- go test ./...
package example

import (
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"testing"
)

// Fields is the body of a request.
type Fields map[string]any

// Handle is a store, cluster, member, link, fault or hold, as the last response described it.
type Handle struct {
	t           *testing.T
	Path        string
	ClientURLs  []string
	Name        string
	Hits        int
	Keys        map[string]any
	UnhitFaults []struct{ Cause string }
	Calls       []LoggedCall
	Awaited     LoggedCall `json:"call"` // The result of waitForCall and reached.
	Log         struct{ Text string }
	Error       string
}

// LoggedCall is an entry of the call log. See /openapi.json for its other fields.
type LoggedCall struct {
	ID, Revision, RequestedRevision int64
	Method, Outcome                 string
	Keys                            []string
}

// Start creates one of "/stores" or "/clusters", and closes it after the test.
func Start(t *testing.T, kind string, options Fields) Handle {
	t.Helper()
	if os.Getenv("ETCD_CONTROL_URL") == "" {
		t.Fatal("run the tests with: etcd-node run --control -- go test ./...")
	}
	h := send(t, "POST", kind, options)
	t.Cleanup(func() {
		log := h.Call("callLog", Fields{"last": 50}).Log.Text
		for _, fault := range send(t, "DELETE", h.Path, nil).UnhitFaults {
			t.Errorf("this fault was never hit, so it tested nothing: %s", fault.Cause)
		}
		if t.Failed() {
			t.Logf("The end of etcd's call log:\n%s", log)
		}
	})
	return h
}

// Call executes an operation: store.Call("advance", Fields{"duration": "61s"}).
func (h Handle) Call(operation string, fields Fields) Handle {
	h.t.Helper()
	return send(h.t, "POST", h.Path+"/"+operation, fields)
}

// Refresh reads the current state, such as the hits of a fault.
func (h Handle) Refresh() Handle { return send(h.t, "GET", h.Path, nil) }

func send(t *testing.T, method, path string, fields Fields) Handle {
	t.Helper()
	var body bytes.Buffer
	if fields != nil {
		check(t, json.NewEncoder(&body).Encode(fields))
	}
	request, err := http.NewRequest(method, os.Getenv("ETCD_CONTROL_URL")+path, &body)
	check(t, err)
	request.Header.Set("Authorization", "Bearer "+os.Getenv("ETCD_CONTROL_TOKEN"))
	response, err := http.DefaultClient.Do(request)
	check(t, err)
	defer response.Body.Close()
	h := Handle{t: t}
	check(t, json.NewDecoder(response.Body).Decode(&h))
	if response.StatusCode != http.StatusOK {
		t.Fatalf("%s %s: %s", method, path, h.Error)
	}
	return h
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
