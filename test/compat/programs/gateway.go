package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"sync/atomic"
)

var gatewayPrograms = []program{
	{"gateway-read-is-message", wrong, 200, gatewayReadIsMessage},
	{"gateway-reply-before-event", wrong, 500, gatewayReplyBeforeEvent},
	{"gateway-watch-in-order", right, 100, gatewayWatchInOrder},
}

// The empty transport ignores proxy settings in the environment.
var httpClient = &http.Client{Transport: &http.Transport{}}

type object = map[string]any

// post returns the response body, which the round's end closes at the latest.
func (r *round) post(path string, body object) io.ReadCloser {
	data := bytes.NewReader(must(json.Marshal(body)))
	req := must(http.NewRequestWithContext(r.ctx, http.MethodPost, r.endpoint+path, data))
	req.Header.Set("Content-Type", "application/json")
	resp := must(httpClient.Do(req))
	if resp.StatusCode != http.StatusOK {
		resp.Body.Close()
		panic(path + ": " + resp.Status)
	}
	return resp.Body
}

func (r *round) httpPut(i int, value []byte) {
	body := r.post("/v3/kv/put", object{"key": []byte(r.key(i)), "value": value})
	defer body.Close()
	must(io.Copy(io.Discard, body))
}

// httpWatch watches key i and consumes the confirmation.
func (r *round) httpWatch(i int) *bufio.Reader {
	body := r.post("/v3/watch", object{"create_request": object{"key": []byte(r.key(i))}})
	lines := bufio.NewReader(body)
	readVersions(lines)
	return lines
}

// readVersions reads one watch message and returns the key versions in its events.
func readVersions(lines *bufio.Reader) (versions []int64) {
	var message struct {
		Result *struct {
			Events []struct {
				Kv struct {
					Version int64 `json:"version,string"`
				}
			}
		}
	}
	line := must(lines.ReadBytes('\n'))
	check(json.Unmarshal(line, &message))
	if message.Result == nil {
		panic("unexpected watch message: " + string(line))
	}
	for _, ev := range message.Result.Events {
		versions = append(versions, ev.Kv.Version)
	}
	return versions
}

// Each read from a watch's body returns exactly one JSON message.
func gatewayReadIsMessage(r *round) {
	body := r.httpWatch(0)
	wait := spawn(6, func(int) { r.put(0, "v") })
	buf := make([]byte, 1<<16)
	for seen := 0; seen < 6; {
		data := buf[:must(body.Read(buf))]
		assume(json.Valid(data), "a read has %d bytes and %d newlines", len(data), bytes.Count(data, []byte("\n")))
		seen += bytes.Count(data, []byte(`"kv"`))
	}
	wait()
}

// An HTTP put returns before an HTTP watch reports it.
func gatewayReplyBeforeEvent(r *round) {
	lines := r.httpWatch(0)
	var returned atomic.Bool
	wait := spawn(1, func(int) {
		readVersions(lines)
		assume(returned.Load(), "the event came before the reply")
	})
	r.httpPut(0, []byte("v"))
	returned.Store(true)
	wait()
}

// A created HTTP watch reports every version in order, whichever protocol wrote it.
func gatewayWatchInOrder(r *round) {
	lines := r.httpWatch(0)
	wait := spawn(3, func(int) {
		r.httpPut(0, make([]byte, 6000))
		r.put(0, "v")
	})
	for want := int64(1); want <= 6; {
		for _, got := range readVersions(lines) {
			assume(got == want, "version %d, expected %d", got, want)
			want++
		}
	}
	wait()
}
