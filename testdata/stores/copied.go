package main

import (
	"encoding/json"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
)

// writeCopied writes a store in which the command and the page have copied images to the repository
// "release", in the order command, page, moved. The source's order is the opposite one.
func writeCopied(program, dir string) Contents {
	configure(dir, configFirst)
	w := new(writer)
	defer w.start(program, dir)()
	replaced := w.image("release", "moved", "replaced by a copy")
	moved := w.image("staging", "moved", "moved by the page")
	page := w.image("staging", "page", "copied by the page")
	amd, arm := w.image("staging", "", "for amd64"), w.image("staging", "", "for arm64")
	amd.Platform = &platform{"amd64", "linux"}
	arm.Platform = &platform{"arm64", "linux"}
	index := w.manifest("staging", "command", manifest{Version: 2, Type: typeIndex, Manifests: []descriptor{amd, arm}})
	signature := w.manifest("staging", "", manifest{
		Version: 2, Type: typeImage, Artifact: "application/vnd.example.signature", Subject: &index,
		Config: w.config("staging"), Layers: []descriptor{w.blob("staging", "a signature", "application/octet-stream")},
	})

	tokenFile := filepath.Join(dir, "token")
	check(os.WriteFile(tokenFile, output(program, dir, "token", "create", "--config", "registry.yml", "--for", user), 0o600))
	output(program, dir, "copy", "--token-file", tokenFile, w.base, "staging:command", "release")
	check(os.Remove(tokenFile))
	w.copyInPage(fields{"Tag": "page", "Digest": page.Digest})
	w.copyInPage(fields{"Tag": "moved", "Digest": moved.Digest, "Replaces": replaced.Digest})

	for _, reference := range []string{"command", "page", "moved", amd.Digest, arm.Digest, signature.Digest} {
		w.answer("/v2/release/manifests/"+reference, true)
	}
	for _, layer := range []string{"moved by the page", "copied by the page", "for amd64", "for arm64", "a signature", imageConfig} {
		w.answer("/v2/release/blobs/"+digestOf([]byte(layer)), false)
	}
	w.answer("/v2/release/referrers/"+index.Digest, true)
	w.answer("/v2/release/tags/list", true)
	w.found.Histories = make(map[string]json.RawMessage)
	for _, tag := range []string{"release:command", "release:page", "release:moved"} {
		w.found.Histories[tag] = output(program, dir, "history", "--json", "--config", "registry.yml", tag)
	}
	return w.found
}

// copyInPage sends the confirmed form of the page. Unlike the command, the page sets the tag with a
// conditional write, whose timestamp is not a time.
func (w *writer) copyInPage(image fields) {
	batch, err := json.Marshal(fields{"Images": []fields{image}, "Checked": true})
	check(err)
	form := url.Values{"source": {"staging"}, "destination": {"release"}, "batch": {string(batch)}}
	w.must(http.StatusOK, http.MethodPost, "/ui/copy", "application/x-www-form-urlencoded", []byte(form.Encode()))
}
