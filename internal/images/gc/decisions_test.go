package gc_test

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"text/tabwriter"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/timescale"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/goldentest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// A situation is an old object that would be garbage, except for one back-reference.
type situation struct {
	object string
	user   string        // the state of the record that the back-reference names
	age    time.Duration // of the back-reference and its record; the grace period is three hours
	fault  string
}

func situations() (all []situation) {
	manifests := []string{"live", "deleting", "condemned", "damaged", "deleted", "expired", "mirrored", "running", "tombstone", "repushed", "missing", "dropped", "tag", "unknown"}
	users := map[string][]string{
		"link":           manifests,
		"condemned link": {"live", "damaged", "deleted", "missing", "unknown"},
		"blob":           {"live", "condemned", "damaged", "tombstone", "purged", "repushed", "missing", "dropped"},
		"orphan":         manifests,
	}
	for _, object := range []string{"link", "condemned link", "blob", "orphan"} {
		for _, user := range users[object] {
			for _, age := range []time.Duration{time.Minute, 2 * time.Hour, 4 * time.Hour} {
				all = append(all, situation{object, user, age, "none"})
			}
		}
		for _, fault := range []string{"absent group", "stale group", "stale majority", "damaged list"} {
			all = append(all, situation{object, "live", 4 * time.Hour, fault}, situation{object, "tombstone", 4 * time.Hour, fault})
		}
	}
	return all
}

// TestDecisions records what each way of removing data does in each situation. A change to its
// golden file means that data stays longer or goes sooner. With -v, it prints the cost of each way.
func TestDecisions(t *testing.T) {
	longtest.Skip(t)
	ways := []string{"scheduled", "now", "now+expired", "quota", "purge", "evict", "evict now", "request", "measure"}
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "object\tuser\tage\tfault\t%s\n", strings.Join(ways, "\t"))
	operations := make(map[string]int)
	for _, s := range situations() {
		fmt.Fprintf(table, "%s\t%s\t%.0fm\t%s", s.object, s.user, s.age.Minutes(), s.fault)
		for _, way := range ways {
			synctest.Test(t, func(t *testing.T) {
				c := arrange(t, s, strings.HasPrefix(way, "evict"))
				c.Groups.Count = func(string, string) { operations[way]++ }
				fmt.Fprintf(table, "\t%s", c.decide(way))
			})
		}
		fmt.Fprintln(table)
	}
	require.NoError(t, table.Flush())
	goldentest.Check(t, "testdata/decisions.txt", text.String())
	t.Log("storage operations:", operations)
}

// decisionCase is a registry in a situation.
type decisionCase struct {
	*imagestest.Registry
	situation
	target    digest.Digest
	key, list string        // the target's record and back-references
	image     digest.Digest // the orphan, or a mirrored image whose layer is the target
}

func arrange(t *testing.T, s situation, isMirrored bool) *decisionCase {
	time.Sleep(time.Until(timescale.Epoch.Truncate(time.Hour).Add(90 * time.Minute)))
	groups := imagestest.NewMemStore(1)
	if s.fault != "none" {
		groups = imagestest.NewMemStore(1, 2, 3)
	}
	c := &decisionCase{Registry: imagestest.NewRegistry(t, groups), situation: s}
	review := c.addObject(isMirrored)
	c.Advance(10*time.Hour - s.age)
	require.NoError(t, gc.New(c.Store, gc.Options{}).SetCursor(t.Context(), c.Now.Add(s.age)))
	require.NoError(t, c.Records().AppendAll(t.Context(), db.ReviewEntriesDueIn(db.HourOf(c.Now.Add(s.age))+1, c.Records().Now(), review)))
	synctest.Wait()
	before := maps.Clone(groups.Records[1])
	c.addUser()
	c.Advance(s.age)
	synctest.Wait()

	switch s.fault {
	case "absent group":
		groups.Stop(3)
	case "stale group":
		groups.Records[1] = before
	case "stale majority":
		groups.Records[1], groups.Records[2] = before, maps.Clone(before)
	case "damaged list":
		for _, group := range groups.Records {
			list := group[c.list].Data
			list[len(list)-5] ^= 1
		}
	}
	options := *c.DB().Options()
	options.Rules = imagestest.Quota(policy.Quota{Name: "q", Prefix: "r", Bytes: 1 << 30})
	c.Store = imagestest.Open(t, groups, store.Options{Now: options.Now}, options) // with empty caches
	return c
}

func (c *decisionCase) addObject(isMirrored bool) db.Review {
	t, ctx := c.T, c.T.Context()
	size := 100
	if c.object == "blob" {
		size = 66_000 // large enough for a chunk, which can go to the trash
	}
	layer := imagestest.PutBlob(t, c.Store, "r", imagestest.Random(size, 1))
	if isMirrored || c.object == "orphan" {
		put := images.PutManifest{Content: imagestest.Image(t, layer, nil)}
		if isMirrored {
			put.Origin = "upstream"
		}
		m, err := c.PutManifest(ctx, "r", put)
		require.NoError(t, err)
		c.image = m.Digest
	}
	c.target = layer.Digest
	c.key, c.list = db.LinkKey("r", c.target), db.BackrefList("r", c.target)
	switch c.object {
	case "condemned link":
		_, err := c.DB().SetState(ctx, c.record(), format.StateCondemned, db.StepCondemned)
		require.NoError(t, err)
	case "blob":
		c.key, c.list = db.BlobKey(c.target), db.BlobBackrefList(c.target)
	case "orphan":
		c.target = c.image
		c.key, c.list = db.ManifestKey("r", c.target), db.BackrefList("r", c.target)
		require.NoError(t, c.Records().Append(ctx, c.list, format.Add(db.ManifestBackref(digest.FromString("former index")), c.Records().Now())))
		return db.Review{Kind: db.ReviewManifest, Repository: "r", Digest: c.target}
	}
	return db.Review{Kind: db.ReviewLink, Repository: "r", Digest: c.target}
}

func (c *decisionCase) addUser() {
	t, ctx := c.T, c.T.Context()
	user, now := digest.FromString("{}"), c.Records().Now()
	backref := format.Add(db.ManifestBackref(user), now)
	rec := &format.Record{Name: db.ManifestKey("r", user), Timestamp: now.Step(db.StepDeleted), Mtime: now, Attrs: map[string][]byte{db.AttrManifest: []byte("{}")}}
	if c.object == "blob" {
		backref.Name, rec.Name = "other", db.LinkKey("other", c.target)
	}
	rec.State = map[string]format.State{
		"live": format.StateLive, "dropped": format.StateLive, "deleting": format.StateDeleting, "condemned": format.StateCondemned, "damaged": format.StateQuarantined,
		"deleted": format.StateDeleted, "expired": format.StateDeleted, "mirrored": format.StateDeleted, "running": format.StateDeleted,
		"tombstone": format.StateTombstone, "purged": format.StateTombstone, "repushed": format.StateTombstone,
	}[c.user]
	switch c.user {
	case "expired":
		rec = db.MarkExpired(rec)
	case "mirrored":
		rec.Attrs[db.AttrMirrored] = []byte{1}
	case "purged":
		rec.Attrs[db.AttrPurged] = []byte(images.ByPurge)
	case "repushed":
		backref.Timestamp = c.Records().Now()
	case "dropped":
		backref.Type = format.ListDrop
	case "tag":
		backref.Name = db.TagBackref("v1")
	case "unknown":
		backref.Name = "x-from-a-newer-release"
	}
	require.NoError(t, c.Records().Append(ctx, c.list, backref))
	if rec.State != 0 {
		require.NoError(t, c.Records().Write(ctx, rec))
	}
	if c.user == "running" {
		report := running.Report{Environment: "production", Images: []running.Image{{Repository: "r", Reference: string(user)}}}
		require.NoError(t, running.Replace(ctx, c.Store, report))
	}
}

func (c *decisionCase) record() *format.Record {
	rec, err := c.Records().Read(c.T.Context(), c.key)
	require.NoError(c.T, err)
	return rec
}

// decide tries to remove the object in the given way, and describes the outcome.
func (c *decisionCase) decide(way string) string {
	ctx, collector := c.T.Context(), gc.New(c.Store, gc.Options{})
	readsMajority := way == "request" || way == "measure" || (c.object == "orphan" && (way == "purge" || strings.HasPrefix(way, "evict")))
	if readsMajority && c.fault == "stale majority" {
		return "-" // The outcome depends on which groups answer first.
	}
	var err error
	switch way {
	case "scheduled":
		for hour := 1; hour <= 10 && err == nil; hour++ {
			c.Advance(time.Hour)
			_, err = collector.Run(ctx, gc.RunOptions{})
			if rec := c.record(); !db.Visible(rec) && !db.Revivable(rec) {
				return fmt.Sprintf("%s in %dh", c.outcome(err), hour)
			}
		}
	case "now", "now+expired":
		_, err = collector.Run(ctx, gc.RunOptions{Now: true, IncludeExpired: way == "now+expired"})
	case "quota":
		_, err = collector.FreeQuota(ctx, []string{"r"}, time.Time{})
	case "purge":
		_, err = collector.Purge(ctx, gc.Purge{Repository: "r", Digest: c.target, By: images.ByPurge})
	case "evict", "evict now":
		err = collector.Evict(ctx, gc.Eviction{Repository: "r", Digest: c.image, Gate: c.Gate(permit.Actor{Way: permit.Eviction, Name: "cache"}), SkipTrash: way == "evict now", MirroredAt: func(digest.Digest) format.Timestamp { return 0 }})
	case "request":
		if c.object == "orphan" {
			err = imagestest.DeleteManifest(ctx, c, "r", c.target, "")
		} else {
			err = c.DeleteBlob(ctx, "r", c.target)
		}
	case "measure":
		garbage, err := collector.Garbage(ctx)
		require.NoError(c.T, err)
		return fmt.Sprint(garbage.Blobs)
	}
	return c.outcome(err)
}

func (c *decisionCase) outcome(err error) string {
	synctest.Wait()
	state := map[format.State]string{
		format.StateLive: "kept", format.StateDeleting: "deleting", format.StateCondemned: "condemned", format.StateDeleted: "deleted", format.StateTombstone: "removed",
	}[c.record().State]
	if state == "removed" && c.Keys("chunk:") > 0 {
		state = "trash"
	}
	var used *images.InUseError
	switch {
	case errors.As(err, &used):
		return state + ", in use"
	case errors.Is(err, gc.ErrPushInProgress):
		return state + ", pending"
	case err != nil:
		return state + ", error"
	}
	return state
}
