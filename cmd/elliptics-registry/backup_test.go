package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/export"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

var backupFor = flag.Duration("backup.for", 0, "how long clients push in TestBackupWhileClientsPush; default: some changes each")

// tagWrite records one change of a tag. Each tag has a single writer.
type tagWrite struct {
	value      digest.Digest // empty for a deletion
	begun, end time.Time     // when the request started and finished
}

// wrongTags checks that the given tag values all existed together at some instant between begun and
// end. It assumes that each write takes effect at one instant during its request. It returns nil if
// there is such an instant. Otherwise, it returns the smallest set of tags that have the wrong
// value at any one instant.
func wrongTags(history map[string][]tagWrite, values map[string]digest.Digest, begun, end time.Time) (wrong []string) {
	at := func(tag string, moment time.Time) bool {
		value, writes := values[tag], history[tag]
		for i := -1; i < len(writes); i++ {
			if i >= 0 && writes[i].begun.After(moment) {
				return false
			}
			has := digest.Digest("")
			if i >= 0 {
				has = writes[i].value
			}
			if has == value && (i+1 == len(writes) || !writes[i+1].end.Before(moment)) {
				return true
			}
		}
		return false
	}
	moments := []time.Time{begun}
	for tag, writes := range history {
		for _, w := range writes {
			if w.begun.After(begun) && w.begun.Before(end) {
				moments = append(moments, w.begun)
			}
		}
		wrong = append(wrong, tag)
	}
	for _, moment := range moments {
		var now []string
		for tag := range history {
			if !at(tag, moment) {
				now = append(now, fmt.Sprintf("%s is %s at %s", tag, cmp.Or(values[tag], "deleted"), moment))
			}
		}
		if len(now) < len(wrong) {
			wrong = now
		}
	}
	return wrong
}

// The checker that TestBackupWhileClientsPush relies on detects a mixture of two states.
func TestWrongTags(t *testing.T) {
	at := func(s int) time.Time { return time.Unix(int64(s), 0) }
	history := map[string][]tagWrite{
		"a": {{"a1", at(1), at(2)}, {"a2", at(10), at(11)}},
		"b": {{"b1", at(3), at(4)}, {"b2", at(20), at(21)}, {"", at(30), at(31)}},
	}
	for _, c := range []struct {
		a, b       digest.Digest
		begun, end int
		want       bool
	}{
		{"a1", "b1", 5, 6, true}, {"a2", "b1", 12, 13, true}, {"a2", "b2", 22, 23, true}, {"a2", "", 32, 33, true},
		{"a1", "b2", 5, 40, false}, {"a1", "", 5, 40, false}, {"a2", "", 22, 23, false}, {"a1", "b1", 12, 40, false},
		{"a1", "b1", 10, 11, true}, {"a2", "b1", 10, 11, true}, {"", "", 0, 1, true}, {"a1", "", 1, 5, true}, {"x", "b1", 0, 40, false},
	} {
		require.Equal(t, c.want, len(wrongTags(history, map[string]digest.Digest{"a": c.a, "b": c.b}, at(c.begun), at(c.end))) == 0, "%+v", c)
	}
}

// client pushes, sets, and deletes its own tags.
type client struct {
	random  *rand.Rand
	api     registrytest.Client
	name    string
	pushed  map[string][]string // manifests by repository
	now     map[string]digest.Digest
	history map[string][]tagWrite
}

// change performs one random operation.
func (c *client) change(i int) {
	repository := fmt.Sprint("team/app", c.random.IntN(3))
	tag := fmt.Sprintf("%s-%d", c.name, c.random.IntN(2))
	changed := map[string]digest.Digest{repository + ":" + tag: ""}
	known := c.pushed[repository]
	var request func()
	switch what := c.random.IntN(10); {
	case what < 4 || len(known) == 0:
		config := c.api.PushBlob(repository, registrytest.Config("{}"))
		layer := c.api.PushBlob(repository, registrytest.Layer(fmt.Sprint(c.name, i)))
		content := registrytest.JSON(clitest.OciImage, registrytest.ManifestOf(config, layer)).Content
		known = append(known, string(content))
		c.pushed[repository] = known[max(0, len(known)-5):]
		changed[repository+":"+tag] = digest.FromBytes(content)
		request = func() {
			c.api.Expect(http.StatusCreated, "PUT", "/v2/"+repository+"/manifests/"+tag, content, "Content-Type", clitest.OciImage)
		}
	case what < 8: // push a deleted image again
		content := known[c.random.IntN(len(known))]
		changed[repository+":"+tag] = digest.FromString(content)
		request = func() {
			c.api.Expect(http.StatusCreated, "PUT", "/v2/"+repository+"/manifests/"+tag, []byte(content), "Content-Type", clitest.OciImage)
		}
	case c.now[repository+":"+tag] == "":
		return
	case what == 8:
		request = func() { c.api.Expect(http.StatusAccepted, "DELETE", "/v2/"+repository+"/manifests/"+tag, nil) }
	default: // delete an image with all of its tags
		d := c.now[repository+":"+tag]
		for other, points := range c.now {
			if points == d && strings.HasPrefix(other, repository+":") {
				changed[other] = ""
			}
		}
		request = func() { c.api.Expect(http.StatusAccepted, "DELETE", "/v2/"+repository+"/manifests/"+string(d), nil) }
	}
	begun := time.Now()
	request()
	end := time.Now()
	for name, value := range changed {
		c.now[name] = value
		c.history[name] = append(c.history[name], tagWrite{value, begun, end})
	}
}

// snapshot describes a dated export and the time span in which it was taken.
type snapshot struct {
	path       string
	begun, end time.Time
}

// Eight clients push images and set and delete tags in the same repositories while backups run back
// to back. Each backup must restore to a state that existed.
func TestBackupWhileClientsPush(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	site := clitest.NewSite(t, "")
	site.Configure("storage: {", "storage: {delete: {enabled: true}, ")
	dir := site.Dir
	address, stop := serveStore(t, dir)
	defer stop()

	clients := make([]*client, 8)
	var working sync.WaitGroup
	until := time.Now().Add(*backupFor)
	seed := seedtest.First(1)
	for i := range clients {
		c := &client{
			random: rand.New(rand.NewPCG(seed, uint64(i))), api: registrytest.New(t, address), name: fmt.Sprint("client", i),
			pushed: make(map[string][]string), now: make(map[string]digest.Digest), history: make(map[string][]tagWrite),
		}
		clients[i] = c
		working.Go(func() {
			for i := 0; i < 60 || time.Now().Before(until); i++ {
				c.change(i)
			}
		})
	}
	ended := make(chan struct{})
	go func() { working.Wait(); close(ended) }()
	var snapshots []snapshot
	registry := openRunning(t, dir)
	for over := false; !over; {
		select {
		case <-ended:
			over = true // take one last backup while the registry is idle
		default:
		}
		begun := time.Now()
		report, err := export.NewExporter(registry, export.ExportOptions{Snapshots: true, NoSync: true}).Run(t.Context(), filepath.Join(dir, "backup"))
		require.NoError(t, err)
		require.Empty(t, report.Problems)
		snapshots = append(snapshots, snapshot{report.Path, begun, time.Now()})
		// Wait for the next millisecond. A dated export is named after the millisecond in which it
		// was taken, and the export of an empty registry is so fast that the next export could get
		// the same name.
		time.Sleep(time.Until(report.Moment.Add(time.Millisecond)))
	}

	history := make(map[string][]tagWrite)
	changes := 0
	for _, c := range clients {
		for tag, writes := range c.history {
			history[tag] = writes
			changes += len(writes)
		}
	}
	for i, s := range snapshots {
		for _, wrong := range wrongTags(history, restored(t, s.path), s.begun, s.end) {
			tag, _, _ := strings.Cut(wrong, " ")
			var near strings.Builder
			for _, w := range history[tag] {
				if w.end.After(s.begun.Add(-time.Second)) && w.begun.Before(s.end) {
					fmt.Fprintf(&near, "\n  %s to %s: %.15s", w.begun.Format(time.StampMicro), w.end.Format(time.StampMicro), cmp.Or(w.value, "deleted"))
				}
			}
			t.Errorf("-seed=%d: snapshot %d of %d, %s, never existed: %s%s", seed, i+1, len(snapshots), s.path, wrong, &near)
		}
	}
	t.Logf("%d snapshots of %d changes of %d tags", len(snapshots), changes, len(history))
}

// openRunning opens the image store of the registry running in dir, the same way as the "export"
// command does.
func openRunning(t *testing.T, dir string) *images.Store {
	t.Helper()
	opened, closeStorage := servertest.OpenStorage(t, servertest.Default(t, filepath.Join(dir, "data")).Storage)
	t.Cleanup(closeStorage)
	records, err := opened.ReadOnly(t.Context())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, records.Close()) })
	s, err := images.New(records, images.Options{})
	require.NoError(t, err)
	return s
}

// restored imports a backup into an empty registry, and returns its tags.
func restored(t *testing.T, path string) map[string]digest.Digest {
	t.Helper()
	values := make(map[string]digest.Digest)
	records, err := store.New(kvtest.NewMem(1), store.Options{Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	defer func() { require.NoError(t, records.Close()) }()
	s, err := images.New(records, images.Options{})
	require.NoError(t, err)
	source, err := export.Open(t.Context(), path)
	require.NoError(t, err)
	defer source.Close()
	report, err := importer.New(source, s, importer.Options{}).Run(t.Context())
	require.NoError(t, err)
	require.Empty(t, report.Problems)
	operator := imageadmin.Operator{Store: s}
	all, err := target.ListImages(t.Context(), operator, images.ImageRef{})
	require.NoError(t, err)
	for _, name := range all.Repositories {
		list, err := target.ListImages(t.Context(), operator, images.ImageRef{Repository: name})
		if errors.Is(err, images.ErrNameUnknown) {
			continue
		}
		require.NoError(t, err)
		for _, tag := range list.Tags {
			values[name+":"+tag.Name] = tag.Digest
		}
	}
	return values
}
