package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
)

// bucketConfig makes a registry back up to the bucket that the archive holds in the directory
// "bucket".
const bucketConfig = `bucket: {url: "s3://images/production", endpoint: "` + absentBucket + `", region: us-east-1, credentials: credentials, setup: fixture, local: 16MiB}
`

const (
	absentBucket = "http://127.0.0.1:3" // nothing listens here; a test replaces it with the address of its S3 server
	credentials  = "[default]\naws_access_key_id = test\naws_secret_access_key = test\n"
)

// Backup describes the archived bucket.
type Backup struct {
	// EvictedBlobs is the number of blobs that are only in the bucket.
	EvictedBlobs int `json:"evicted_blobs"`
	// Earlier is the name of a snapshot from before the last purge.
	Earlier string `json:"earlier"`
	// Purged holds the responses for an image that this snapshot still has.
	Purged []Answer `json:"purged"`
}

// bucketServer is an S3 server with the bucket "images".
type bucketServer struct {
	*httptest.Server
	backend *s3mem.Backend
	clock   *lateClock
}

// lateClock runs behind the real time by a duration that can change.
type lateClock struct{ behind atomic.Int64 }

func (c *lateClock) Now() time.Time {
	return time.Now().UTC().Add(-time.Duration(c.behind.Load()))
}

func (c *lateClock) Since(t time.Time) time.Duration { return c.Now().Sub(t) }

// startBucket starts the server. Its first objects are dated two days back, so that the daily
// cleanup runs while the store is filled.
func startBucket() *bucketServer {
	clock := new(lateClock)
	clock.behind.Store(int64(48 * time.Hour))
	backend := s3mem.New(s3mem.WithTimeSource(clock))
	check(backend.CreateBucket("images"))
	return &bucketServer{httptest.NewServer(gofakes3.New(backend).Server()), backend, clock}
}

// connect returns a configuration that uses the running server.
func (b *bucketServer) connect(config string) string {
	return strings.ReplaceAll(config, absentBucket, b.URL)
}

// save writes each object below the prefix "production" to a file in dir/bucket.
func (b *bucketServer) save(dir string) {
	list, err := b.backend.ListBucket("images", nil, gofakes3.ListBucketPage{})
	check(err)
	for _, entry := range list.Contents {
		object, err := b.backend.GetObject("images", entry.Key, nil)
		check(err)
		content, err := io.ReadAll(object.Contents)
		check(err)
		file := filepath.Join(dir, "bucket", strings.TrimPrefix(entry.Key, "production/"))
		check(os.MkdirAll(filepath.Dir(file), 0o700))
		check(os.WriteFile(file, content, 0o600))
		check(os.Chtimes(file, entry.LastModified.Time, entry.LastModified.Time))
	}
}

// bucketStatus holds fields of "bucket status".
type bucketStatus struct {
	Snapshot     string `json:"snapshot"`
	EvictedBlobs int    `json:"evicted_blobs"`
}

func syncBucket(program, dir string) (status bucketStatus) {
	check(json.Unmarshal(output(program, dir, "bucket", "sync", "--json", "--config", "registry.yml"), &status))
	return status
}

// evictedLayers is the number of layers that leave the disk when library/large is pushed.
const evictedLayers = 2

// pushEvictable pushes the layers that will be evicted, because they are the least recently used.
func (w *writer) pushEvictable() {
	for i := range evictedLayers {
		w.image("library/evicted", fmt.Sprint(i), strings.Repeat(fmt.Sprintf("evicted layer %d\n", i), 7<<15))
	}
}

// purge purges one image from the registry and the bucket. It purges another one, and an index with
// its platform, only from the registry.
func (w *writer) purge(program, dir string, b *bucketServer) {
	w.image("library/leak", "harmless", "harmless")
	kept := len(w.found.Answers)

	first := w.image("library/leak", "first", "the first leak")
	w.found.Answers = w.found.Answers[:kept]
	syncBucket(program, dir)
	output(program, dir, "purge", "--config", "registry.yml", "--yes", "--backups", "library/leak@"+first.Digest)
	b.clock.behind.Store(0)

	second := w.image("library/leak", "second", "the second leak")
	w.answer("/v2/library/leak/manifests/second", true)
	part := w.image("library/leak", "", "the leak of a platform")
	part.Platform = &platform{"amd64", "linux"}
	index := w.manifest("library/leak", "index", manifest{Version: 2, Type: typeIndex, Manifests: []descriptor{part}})
	w.found.Backup = &Backup{Earlier: syncBucket(program, dir).Snapshot}
	w.found.Backup.Purged = w.takeAnswers(kept)
	for _, leak := range []descriptor{second, index} {
		output(program, dir, "purge", "--config", "registry.yml", "--yes", "library/leak@"+leak.Digest)
	}
	w.must(http.StatusNotFound, http.MethodGet, "/v2/library/leak/manifests/second", "", nil)
}

// awaitEviction waits until the bucket has everything, and the layers have left the disk.
func (w *writer) awaitEviction(program, dir string) {
	await(func() error {
		w.found.Backup.EvictedBlobs = syncBucket(program, dir).EvictedBlobs
		if n := w.found.Backup.EvictedBlobs; n != evictedLayers {
			return fmt.Errorf("%d blobs are evicted, expected %d", n, evictedLayers)
		}
		return nil
	})
}
