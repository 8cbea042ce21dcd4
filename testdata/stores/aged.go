package main

import (
	"bytes"
	"encoding/json"
	"log"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/johannesboyne/gofakes3"
)

const agedConfig = configFirst + `policy:
  retention:
    - {name: overwritten, repositories: [library/hello], untagged: 36500d}
` + bucketConfig

// writeAged continues the store of fa26b40, because a registry writes some records only for old
// images, or after days of downtime.
func writeAged(program, dir string) Contents {
	output("tar", ".", "-xzf", "testdata/stores/fa26b40.tar.gz", "-C", dir)
	bucket := startBucket()
	defer bucket.Close()
	bucket.clock.behind.Store(0)
	config := bucket.connect(agedConfig)
	configure(dir, config)

	w := new(writer)
	stop := w.start(program, dir)
	w.sightUntagged(program, dir)
	healed := strings.Repeat("healed from the bucket\n", 10_000)
	const refilled = "uploaded to the bucket again"
	w.image("library/repaired", "healed", healed)
	w.image("library/repaired", "refilled", refilled)
	syncBucket(program, dir)
	stop()

	damage(dir, healed[:1000])
	stop = w.start(program, dir)
	output(program, dir, "scrub", "--config", "registry.yml")
	problemID(program, dir, "storage-healed")
	w.found.Healed = digestOf([]byte(healed))
	syncBucket(program, dir)
	bucket.deleteBlob(refilled)
	problemID(program, dir, "backup-refilled")
	w.found.Backup = &Backup{Earlier: syncBucket(program, dir).Snapshot}
	stop()

	configure(dir, strings.Replace(config, "36500d", "1d", 1))
	w.found.Untagged = untaggedTimes(program, dir, 24*time.Hour)
	bucket.save(dir)
	configure(dir, agedConfig)
	return w.found
}

// sightUntagged lets retention find the overwritten images. It then moves their former tag, so that
// only retention's own record tells since when they are untagged.
func (w *writer) sightUntagged(program, dir string) {
	w.image("library/hello", "latest", "before the sighting")
	output(program, dir, "garbage-collect", "--config", "registry.yml")
	time.Sleep(2 * time.Second) // Dry runs report whole seconds.
	w.image("library/hello", "latest", "after the sighting")
}

// untaggedTimes derives from a dry run since when each image is untagged. period is the rule's.
func untaggedTimes(program, dir string, period time.Duration) map[string]time.Time {
	out := output(program, dir, "garbage-collect", "--dry-run", "--json", "--config", "registry.yml")
	var report struct {
		Deferred []struct {
			Digest    string
			NotBefore time.Time `json:"not_before"`
		}
	}
	check(json.Unmarshal(out, &report))
	if len(report.Deferred) == 0 {
		log.Fatalf("no deletion is deferred: %s", out)
	}
	times := make(map[string]time.Time)
	for _, deletion := range report.Deferred {
		times[deletion.Digest] = deletion.NotBefore.Add(-period)
	}
	return times
}

// damage changes a byte of the given text in the data files.
func damage(dir, text string) {
	segments, err := filepath.Glob(filepath.Join(dir, "data/group-1/*.seg"))
	check(err)
	for _, name := range segments {
		content, err := os.ReadFile(name)
		check(err)
		check(os.WriteFile(name, bytes.Replace(content, []byte(text), []byte("?"+text[1:]), 1), 0o600))
	}
}

func (b *bucketServer) deleteBlob(content string) {
	list, err := b.backend.ListBucket("images", nil, gofakes3.ListBucketPage{})
	check(err)
	hex := strings.TrimPrefix(digestOf([]byte(content)), "sha256:")
	for _, entry := range list.Contents {
		if strings.Contains(entry.Key, hex) {
			_, err := b.backend.DeleteObject("images", entry.Key)
			check(err)
		}
	}
}
