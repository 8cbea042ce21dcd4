package main

import (
	"fmt"
	"log"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"
)

// writePinned writes a store whose registry was killed while it pushed further tags of an image, so
// that a push has left its pin. It repeats the kill until that has happened.
func writePinned(program, dir string) Contents {
	configure(dir, configFirst)
	w := new(writer)
	for range 100 {
		server := w.launch(program, dir)
		image := w.image("library/pinned", "1.0", "pinned")
		w.answer("/v2/library/pinned/manifests/1.0", true)
		content, _ := w.must(http.StatusOK, http.MethodGet, "/v2/library/pinned/manifests/1.0", "", nil)
		var pushes sync.WaitGroup
		for i := range 16 {
			pushes.Go(func() {
				pushUntilKilled(fmt.Sprintf("%s/v2/library/pinned/manifests/tag-%d", w.base, i), string(content))
			})
		}
		time.Sleep(100 * time.Millisecond)
		check(server.Process.Kill())
		_ = server.Wait() // It reports the signal.
		pushes.Wait()
		if isPinned(program, dir, "/v2/library/pinned/manifests/"+image.Digest) {
			w.found.Pinned = image.Digest
			return w.found
		}
	}
	log.Fatal("no kill has left a pin")
	return Contents{}
}

func pushUntilKilled(url, content string) {
	for {
		r, err := http.NewRequest(http.MethodPut, url, strings.NewReader(content))
		check(err)
		r.SetBasicAuth(user, password)
		r.Header.Set("Content-Type", typeImage)
		response, err := (&http.Client{Timeout: time.Minute}).Do(r)
		if err != nil {
			return
		}
		check(response.Body.Close())
	}
}

// isPinned tries to delete a manifest in a copy of the store.
func isPinned(program, dir, path string) bool {
	copied, err := os.MkdirTemp("", "copy-")
	check(err)
	defer os.RemoveAll(copied)
	output("cp", ".", "-a", dir+"/.", copied)
	w := new(writer)
	defer w.start(program, copied)()
	_, body := w.send(http.MethodDelete, path, "", nil)
	return strings.Contains(string(body), "is being pushed")
}
