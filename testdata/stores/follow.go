package main

import (
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// followConfig makes a registry follow the source that the archive holds in the directory "source".
const followConfig = `follow:
  - {name: hq, url: "` + absentSource + `", username: ` + user + `, password: ` + password + `, repositories: ["shop/**"], into: hq, check: 1s, followdeletions: true}
`

const absentSource = "http://127.0.0.1:2" // nothing listens here; a test replaces it with the address of the source

// FollowCounts holds the numbers that "follow status" reports for a source.
type FollowCounts struct {
	Repositories int `json:"repositories"`
	Tags         int `json:"tags"`
	Paused       int `json:"paused"`
	Held         int `json:"held"`
	Promoted     int `json:"promoted"`
}

// source is the running registry that the archived registry follows.
type source struct {
	writer
	dir  string
	stop func()
}

// startSource runs the source in a directory below dir.
func startSource(program, dir string) *source {
	dir = filepath.Join(dir, "source")
	check(os.Mkdir(dir, 0o700))
	configure(dir, configFirst)
	s := &source{dir: dir}
	s.stop = s.start(program, dir)
	s.image("shop/app", "copied", "followed") // for the follower's first copy
	return s
}

// connect returns a configuration that follows the running source.
func (s *source) connect(config string) string {
	return strings.ReplaceAll(config, absentSource, s.base)
}

// follow changes the source until the registry in dir has a copied, a moved, a deleted, and a
// paused tag, and a promoted repository.
func (w *writer) follow(program, dir string, s *source) {
	w.awaitStatus("/v2/hq/shop/app/manifests/copied", http.StatusOK)
	w.found.Unreported = "copied"
	for _, tag := range []string{"moved", "deleted", "paused"} {
		s.image("shop/app", tag, "followed")
	}
	w.awaitTag("hq/shop/promoted", "1.0", s.image("shop/promoted", "1.0", "promoted").Digest)
	awaitCounts(program, dir, FollowCounts{Repositories: 2, Tags: 5})

	w.awaitTag("hq/shop/app", "moved", s.image("shop/app", "moved", "moved at the source").Digest)
	for _, tag := range []string{"deleted", "paused"} {
		s.must(http.StatusAccepted, http.MethodDelete, "/v2/shop/app/manifests/"+tag, "", nil)
		w.awaitTag("hq/shop/app", tag, "")
	}
	output(program, dir, "undelete", "--config", "registry.yml", "hq/shop/app:paused")
	s.image("shop/app", "paused", "ignored by the follower")
	output(program, dir, "follow", "promote", "--config", "registry.yml", "hq", "hq/shop/promoted")
	w.found.Follow = &FollowCounts{Repositories: 1, Tags: 3, Paused: 1, Promoted: 1}
	awaitCounts(program, dir, *w.found.Follow)

	for _, path := range []string{"app/tags/list", "app/manifests/copied", "app/manifests/moved", "app/manifests/paused", "promoted/manifests/1.0"} {
		w.answer("/v2/hq/shop/"+path, true)
	}
	for _, layer := range []string{"followed", "moved at the source"} {
		w.answer("/v2/hq/shop/app/blobs/"+digestOf([]byte(layer)), false)
	}
	for _, tag := range []string{"hq/shop/app:moved", "hq/shop/app:deleted", "hq/shop/app:paused"} {
		w.found.Histories[tag] = output(program, dir, "history", "--json", "--config", "registry.yml", tag)
	}
}

// awaitTag waits until a tag has the digest, or is missing if the digest is empty.
func (w *writer) awaitTag(repository, tag, digest string) {
	await(func() error {
		r, err := http.NewRequest(http.MethodHead, w.base+"/v2/"+repository+"/manifests/"+tag, nil)
		check(err)
		r.SetBasicAuth(user, password)
		r.Header.Set("Accept", typeImage)
		answer, err := (&http.Client{Timeout: time.Minute}).Do(r)
		check(err)
		check(answer.Body.Close())
		if got := answer.Header.Get("Docker-Content-Digest"); got != digest || answer.StatusCode >= http.StatusInternalServerError {
			return fmt.Errorf("%s:%s is %q (%s), expected %q", repository, tag, got, answer.Status, digest)
		}
		return nil
	})
}

// awaitCounts waits until "follow status" reports the given numbers.
func awaitCounts(program, dir string, want FollowCounts) {
	await(func() error {
		cmd := exec.Command(program, "follow", "status", "--json", "--config", "registry.yml")
		cmd.Dir = dir
		out, _ := cmd.Output() // fails while the source is not in sync
		var status struct{ Sources []FollowCounts }
		if json.Unmarshal(out, &status) != nil || len(status.Sources) != 1 || status.Sources[0] != want {
			return fmt.Errorf("follow status reports %s, expected %+v", out, want)
		}
		return nil
	})
}

// await exits if the condition still returns an error after a minute.
func await(condition func() error) {
	deadline := time.Now().Add(time.Minute)
	for err := condition(); err != nil; err = condition() {
		if time.Now().After(deadline) {
			log.Fatal(err)
		}
		time.Sleep(300 * time.Millisecond)
	}
}
