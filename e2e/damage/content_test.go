//go:build full

package damage

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/images/teamlist"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// image is a manifest under a tag, or under its digest.
type image struct {
	repository, tag string
	registrytest.Manifest
}

func (i image) String() string {
	if i.tag == "" {
		return images.Name(i.repository, "", i.Digest)
	}
	return images.Name(i.repository, i.tag, "")
}

func (i image) reference() string { return cmp.Or(i.tag, string(i.Digest)) }
func (i image) tags() []string    { return strings.Fields(i.tag) }

// baseLayer is too large to be stored in its record.
var baseLayer = registrytest.Layer(imagestest.Random(format.InlineLimit+1, 1))

func onBase(layer string) registrytest.Manifest {
	return registrytest.ImageFor("amd64", baseLayer, registrytest.Layer(layer))
}

var (
	release = image{"shop/app", "v1", onBase("release")}
	// kept is what the store must serve.
	kept = []image{
		release,
		{"shop/app", "", registrytest.Referrer(release.Manifest, "application/signature", registrytest.Layer("signature"))},
		{"shop/app", "latest", onBase("latest")},
		{"shop/web", "multi", registrytest.Index(onBase("platform"))},
		{"tools", "1", registrytest.Image("tool")},
	}
	// deleted shares a layer with the kept images, which its collection must not erase.
	deleted = image{"shop/web", "deleted", onBase("deleted")}
	purged  = image{"tools", "purged", registrytest.Image("leak")}
)

const (
	stayer  = "stayer" // an account that is not removed
	blocked = "docker.io/library/hijacked:1"
	// age exceeds the grace periods of the checks and of garbage collection.
	age = 30 * time.Hour
)

// original is a stopped site with every kind of data that a backup saves. Trials damage its clones.
type original struct {
	*site
	revoked revoked
	// hasSmallFiles gives the revocations a data file of their own.
	hasSmallFiles bool
}

func newOriginal(t *testing.T, hasBucket bool) *original {
	o := &original{site: newSite(t, hasBucket)}
	o.prepare()
	return o
}

func (o *original) prepare() {
	t := o.t
	o.fill()
	require.NoError(t, o.start())
	o.sync()
	o.registry.Stop()
	reserves, err := filepath.Glob(filepath.Join(o.dir, "*", "reserve-*"))
	require.NoError(t, err)
	for _, file := range reserves { // Each start creates them faster than they are copied.
		require.NoError(t, os.Remove(file))
	}
}

func (o *original) fill() {
	t := o.t
	if o.hasSmallFiles {
		smallDisks.Store(filepath.Join(o.dir, "group-1"), true)
		defer smallDisks.Delete(filepath.Join(o.dir, "group-1"))
	}
	storage, closeStorage := servertest.OpenStorage(t, o.settings.Storage)
	defer closeStorage()
	opt := o.imageOptions()
	opt.Now = func() time.Time { return time.Now().Add(-age) }
	records, err := store.New(storage.Store().Groups().Store, store.Options{Now: opt.Now})
	require.NoError(t, err)
	defer records.Close()
	s, err := images.New(records, opt)
	require.NoError(t, err)

	put(t, s, purged)
	_, err = gc.New(s, gc.Options{}).Purge(t.Context(), gc.Purge{Repository: purged.repository, Digest: purged.Digest, By: images.ByPurge})
	require.NoError(t, err)
	revoke := o.grant(s)
	put(t, s, deleted)
	put(t, s, image{"shop/app", "latest", release.Manifest})
	for _, i := range kept {
		put(t, s, i)
	}
	require.NoError(t, imagestest.DeleteManifest(t.Context(), s, deleted.repository, deleted.Digest, "ci"))
	o.endSmallFile(s, 1)
	revoke()
	o.endSmallFile(s, 2)
	addFacts(t, s)
}

// endSmallFile stores a blob that fills a small data file, so that later records go to another one.
func (o *original) endSmallFile(s *images.Store, seed uint64) {
	if o.hasSmallFiles {
		imagestest.PutBlob(o.t, s, "padding", imagestest.Random(smallFileSize, seed))
	}
}

func put(t *testing.T, s *images.Store, i image) {
	for _, child := range i.Children {
		put(t, s, image{i.repository, "", child})
	}
	for _, b := range i.Blobs {
		// Another upload of the shared layer would add many sectors that hold only garbage.
		if _, err := s.Mount(t.Context(), i.repository, deleted.repository, b.Digest, "ci"); err != nil {
			imagestest.PutBlob(t, s, i.repository, b.Content)
		}
	}
	imagestest.Put(t, s, i.repository, i.Content, i.tags()...)
}

// grant creates a token, an account, a membership, a team's retention rule, and an exception. Their
// revocation comes later, so that it lies in other sectors. The account stayer is not revoked.
func (o *original) grant(s *images.Store) (revoke func()) {
	t, ctx := o.t, o.t.Context()
	issuer := tokens.New(s.DB().Records(), tokens.Options{Now: s.Now})
	token, secret, err := issuer.Create(ctx, tokens.Token{For: policy.User{Name: "robot:ci"}, By: "ci"})
	require.NoError(t, err)
	_, err = issuer.Login(ctx, "", secret)
	require.NoError(t, err)
	people := accounts.New(s.DB().Records())
	_, code, err := people.Invite(ctx, "leaver", "root", nil, false)
	require.NoError(t, err)
	_, err = people.Accept(ctx, code, leaverPassword)
	require.NoError(t, err)
	memberships := teams.New(s.DB().Records())
	team, err := memberships.Create(ctx, "teams/shop")
	require.NoError(t, err)
	require.NoError(t, memberships.SetRole(ctx, team, policy.User{Name: "leaver"}, policy.Reader))
	retention := teamretention.New(s, memberships, nil)
	_, err = retention.Save(ctx, team, "", []teamretention.Rule{{Name: "all", Tags: []string{"*"}, Pushed: "1h"}}, "leaver")
	require.NoError(t, err)
	for _, list := range []teamlist.List{teamlist.Immutable, teamlist.Webhooks} {
		_, err = list.Add(ctx, s.Records(), team.Namespace, policy.Selection{Name: "releases", Tags: []string{"v*"}}, "leaver")
		require.NoError(t, err)
	}
	_, code, err = people.Invite(ctx, stayer, "root", nil, false)
	require.NoError(t, err)
	_, err = people.Accept(ctx, code, password+stayer)
	require.NoError(t, err)
	require.NoError(t, memberships.SetRole(ctx, team, policy.User{Name: stayer}, policy.Reader))
	exception := exceptions.Exception{Rule: "production", Repository: "shop/app", Target: "CVE-2026-1000", Reason: "test", By: "ci"}
	exception, err = exceptions.Approve(ctx, s, exception, exceptions.MaxLifetime)
	require.NoError(t, err)
	o.revoked = revoked{secret, exception, team}
	return func() {
		_, err := issuer.Revoke(ctx, token.ID)
		require.NoError(t, err)
		require.NoError(t, people.Remove(ctx, "leaver"))
		_, err = memberships.RemoveUser(ctx, "leaver")
		require.NoError(t, err)
		require.NoError(t, retention.Remove(ctx, team))
		require.NoError(t, exceptions.Withdraw(ctx, s, exception.ID, exception.Until))
	}
}

func addFacts(t *testing.T, s *images.Store) {
	ctx, records := t.Context(), s.DB().Records()
	require.NoError(t, s.Block(ctx, denylist.Entry{Image: blocked, Reason: "test", By: "ci"}))
	require.NoError(t, s.MarkPulled(ctx, release.repository, release.Digest))
	inUse := []running.Image{{Repository: release.repository, Reference: release.tag}}
	require.NoError(t, running.Replace(ctx, s, running.Report{Environment: "production", Reporter: "ci", Images: inUse}))
	finding := scan.Finding{ID: "CVE-2026-1000", Severity: scan.Critical, Package: "lodash", Version: "1", Fix: "2"}
	_, err := scans.New(s).Put(ctx, release.repository, release.Digest, &scan.Report{Scanner: "test 1", Findings: []scan.Finding{finding}})
	require.NoError(t, err)
	_, err = gc.PauseRetention(ctx, s)
	require.NoError(t, err)
	_, err = s.Append(ctx, "tools", images.NewUploadID(), 0, "", strings.NewReader("unfinished"))
	require.NoError(t, err)
	// These lists need another registry or a retention rule, so they get only a removal.
	for _, list := range []string{
		db.DelayedList, db.MirroredList, db.PrivateList, db.WithdrawnList, db.AbsentList("tools"), db.ImportedList, db.UntaggedList("tools"),
		db.FollowedList, db.FollowChangesList("hq"), db.FollowDifferencesList("hq"),
	} {
		require.NoError(t, records.Append(ctx, list, format.Drop("tools", records.Now())))
	}
}
