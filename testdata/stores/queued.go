package main

import (
	"bytes"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"time"
)

const queuedConfig = configFirst + `notifications:
  endpoints:
    - {name: distribution, url: "` + hookOrigin + `/distribution", tags: ["*"], ignore: {actions: [pull]}}
    - {name: cloudevents, url: "` + hookOrigin + `/cloudevents", tags: ["*"], ignore: {actions: [pull]}, format: cloudevents}
    - {name: chat, url: "` + hookOrigin + `/chat", tags: ["*"], ignore: {actions: [pull]}, format: chat}
`

// writeQueued writes a store whose registry was killed while events waited for webhooks of all
// formats. It records what the same program then sends from a copy of the store.
func writeQueued(program, dir string) Contents {
	const webhooks, waiting = 3, 3
	receiver := startReceiver()
	defer receiver.Close()
	check(os.Setenv("HTTP_PROXY", receiver.URL))
	configure(dir, queuedConfig)
	w := new(writer)
	server := w.launch(program, dir)
	w.image("library/hello", "sent", "announced before the outage")
	receiver.take(webhooks)

	receiver.setDown(true)
	for i := range waiting {
		w.image("library/hello", fmt.Sprint("1.", i), fmt.Sprint("release ", i))
	}
	time.Sleep(2 * time.Second) // The file is synced once a second.
	check(server.Process.Kill())
	_ = server.Wait() // It reports the signal.

	copied, err := os.MkdirTemp("", "copy-")
	check(err)
	defer os.RemoveAll(copied)
	output("cp", ".", "-a", dir+"/.", copied)
	receiver.setDown(false)
	defer new(writer).start(program, copied)()
	w.found.Queued = receiver.take(webhooks * waiting)
	return w.found
}

// writeInterrupted writes a store whose registry has found its file of webhook events damaged, and
// was then killed during a push, which has left its intent. It repeats the kill until that happens.
func writeInterrupted(program, dir string) Contents {
	receiver := startReceiver()
	defer receiver.Close()
	check(os.Setenv("HTTP_PROXY", receiver.URL))
	configure(dir, queuedConfig)
	queue := filepath.Join(dir, "data", "webhook-queue")
	w := new(writer)
	stop := w.start(program, dir)
	image := w.image("library/hello", "1.0", "hello")
	content, _ := w.must(http.StatusOK, http.MethodGet, "/v2/library/hello/manifests/"+image.Digest, "", nil)
	stop()
	for range 100 {
		check(os.WriteFile(queue, []byte("\ndamaged\n"), 0o600))
		server := w.launch(program, dir)
		var push sync.WaitGroup
		push.Go(func() { pushUntilKilled(w.base+"/v2/library/hello/manifests/interrupted", string(content)) })
		time.Sleep(100 * time.Millisecond)
		check(server.Process.Kill())
		_ = server.Wait() // It reports the signal.
		push.Wait()
		records, err := os.ReadFile(queue)
		check(err)
		count := func(field string) int { return bytes.Count(records, []byte(`"`+field+`":`)) }
		if count("loss") > 0 && count("opened") > count("closed") {
			return w.found
		}
	}
	log.Fatal("no kill has left an intent")
	return Contents{}
}

// receiver gets the events for hookOrigin as a proxy.
type receiver struct {
	*httptest.Server

	mu     sync.Mutex
	isDown bool
	bodies map[string][]string // by URL
}

func startReceiver() *receiver {
	r := &receiver{bodies: make(map[string][]string)}
	r.Server = httptest.NewServer(r)
	return r
}

func (r *receiver) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	body, err := io.ReadAll(request.Body)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil || r.isDown {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	url := request.URL.String()
	r.bodies[url] = append(r.bodies[url], string(body))
}

func (r *receiver) setDown(isDown bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isDown = isDown
}

// take waits for the given number of events, and returns them.
func (r *receiver) take(events int) (taken map[string][]string) {
	await(func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		received := 0
		for _, bodies := range r.bodies {
			received += len(bodies)
		}
		if received != events {
			return fmt.Errorf("%d events have arrived, expected %d", received, events)
		}
		taken, r.bodies = r.bodies, make(map[string][]string)
		return nil
	})
	return taken
}
