package main

import (
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const volumeConfig = common + "  filesystem: {rootdirectory: volume}\n" + authConfig

// writeVolume lets the program take over a volume of Distribution, as the compat image does. It
// then moves one imported tag, deletes one imported image, and pushes a new image.
func writeVolume(program, dir string) Contents {
	configure(dir, volumeConfig)
	var last descriptor
	for day, tag := range []string{"3", "1", "2", "moved", "deleted"} {
		last = writeDistributionImage(dir, tag, time.Now().AddDate(0, 0, day-100))
	}
	// The name "registry" makes the program accept Distribution's configuration.
	link := filepath.Join(dir, "registry")
	check(os.Symlink(program, link))
	w := new(writer)
	defer w.start(link, dir)()
	w.awaitReady()

	w.answer("/v2/app/manifests/deleted", true)
	w.answer("/v2/app/manifests/"+last.Digest, true)
	w.found.Deleted = w.takeAnswers(0)
	w.found.Undelete = "app@" + last.Digest
	w.must(http.StatusAccepted, http.MethodDelete, "/v2/app/manifests/"+last.Digest, "", nil)
	w.image("app", "moved", "moved after the import")
	w.image("app", "new", "pushed after the import")
	for _, tag := range []string{"1", "2", "3", "moved"} {
		w.answer("/v2/app/manifests/"+tag, true)
		w.answer("/v2/app/blobs/"+digestOf([]byte("layer "+tag)), false)
		w.page("/ui/image/app:"+tag, "pushed")
	}
	w.answer("/v2/app/tags/list", true)
	return w.found
}

func (w *writer) awaitReady() {
	await(func() error {
		response, err := (&http.Client{Timeout: time.Minute}).Get(w.base + "/readyz")
		check(err)
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return errors.New(response.Status)
		}
		return nil
	})
}

// writeDistributionImage writes the image app:TAG in the layout of Distribution.
func writeDistributionImage(dir, tag string, pushed time.Time) descriptor {
	write := func(name, content string) {
		name = filepath.Join(dir, "volume/docker/registry/v2", name)
		check(os.MkdirAll(filepath.Dir(name), 0o700))
		check(os.WriteFile(name, []byte(content), 0o600))
		check(os.Chtimes(name, pushed, pushed))
	}
	blob := func(links, mediaType, content string) descriptor {
		d := descriptor{Type: mediaType, Digest: digestOf([]byte(content)), Size: len(content)}
		hex := strings.TrimPrefix(d.Digest, "sha256:")
		write("blobs/sha256/"+hex[:2]+"/"+hex+"/data", content)
		write("repositories/app/"+links+"/sha256/"+hex+"/link", d.Digest)
		return d
	}
	config := blob("_layers", typeConfig, imageConfig)
	layer := blob("_layers", typeLayer, "layer "+tag)
	content, err := json.Marshal(manifest{Version: 2, Type: typeImage, Config: &config, Layers: []descriptor{layer}})
	check(err)
	image := blob("_manifests/revisions", typeImage, string(content))
	write("repositories/app/_manifests/tags/"+tag+"/current/link", image.Digest)
	return image
}
