package main

import (
	"net/http"
	"os"
	"strings"
	"time"
)

const (
	cacheConfig = configFirst + `mirror:
  registries:
    - {name: upstream.example.com, url: "` + nobody + `", username: ` + user + `, password: ` + password + `, private: [listed/app], check: 1s}
`
	upstreamRules = `policy:
  access:
    - {name: user, repositories: ["**"], push: [` + user + `], delete: [` + user + `]}
    - {name: public, repositories: ["public/**"], pull: [anonymous]}
`
)

// writeCache writes a cache with a public repository, a private one, and one that "private" no
// longer lists. The tag public/app:vanished is gone upstream.
func writeCache(program, dir string) Contents {
	const cached = "/v2/upstream.example.com/"
	upstreamDir, err := os.MkdirTemp("", "upstream-")
	check(err)
	defer os.RemoveAll(upstreamDir)
	configure(upstreamDir, configFirst+upstreamRules)
	upstream := new(writer)
	defer upstream.start(program, upstreamDir)()

	configure(dir, strings.NewReplacer(nobody, upstream.base, "listed/app", "listed/app, unlisted/app").Replace(cacheConfig))
	w := new(writer)
	stop := w.start(program, dir)
	pull := func(repository, tag string) descriptor {
		layer := repository + ":" + tag
		image := upstream.image(repository, tag, layer)
		w.answer(cached+repository+"/manifests/"+tag, true)
		w.answer(cached+repository+"/blobs/"+digestOf([]byte(layer)), false)
		w.answer(cached+repository+"/blobs/"+digestOf([]byte(imageConfig)), false)
		return image
	}
	pull("unlisted/app", "1.0")
	w.found.Withheld = w.takeAnswers(0)
	pull("listed/app", "1.0")
	pull("public/app", "1.0")
	vanished := pull("public/app", "vanished")
	upstream.must(http.StatusAccepted, http.MethodDelete, "/v2/public/app/manifests/"+vanished.Digest, "", nil)
	time.Sleep(2 * time.Second) // The next pull checks the tag.
	w.must(http.StatusOK, http.MethodGet, cached+"public/app/manifests/vanished", "", nil)
	w.page("/ui/cache", "withdrawn")
	w.pushAndPull()
	stop()

	addOldTrail(program, dir)
	configure(dir, cacheConfig)
	defer w.start(program, dir)()
	w.recordTrail(dir, 2)
	return w.found
}
