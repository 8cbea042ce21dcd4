package integrity_test

import (
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/integrity"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

func problems(found []check.Finding) (list []string) {
	for _, f := range found {
		list = append(list, string(f.Problem)+" "+f.Path)
	}
	return list
}

// stock is a test registry that holds one image and its related objects.
type stock struct {
	*imagestest.Registry
	config, layer v1.Descriptor
	image, child  *db.Manifest
	index, signed *db.Manifest
}

func newStock(t *testing.T) *stock {
	a := imagestest.NewRegistry(t, imagestest.NewMemStore(1, 2, 3))
	a.DB().SetRules(&policy.Rules{Quotas: []policy.Quota{{Name: "all", Repositories: policy.Patterns{"**"}, Bytes: 1 << 40}}})
	s := &stock{Registry: a, config: imagestest.PutBlob(t, a.Store, "r", []byte("{}")), layer: imagestest.PutBlob(t, a.Store, "r", imagestest.Random(300_000, 1))}
	s.image = a.Put("r", imagestest.Image(t, s.config, nil, s.layer), "v1")
	s.child = imagestest.PutImage(t, a.Store, "r", 2)
	s.index = a.Put("r", imagestest.Index(t, imagestest.PointTo(s.child)), "index")
	s.signed = a.Attach("r", s.image.Digest, 3)
	a.Pass(15) // let all pending reviews finish
	require.Empty(t, a.Fsck(true))
	return s
}

// chunk returns the content ID of a record.
func (s *stock) chunk(name string) string {
	rec, err := s.DB().Records().Read(s.T.Context(), name)
	require.NoError(s.T, err)
	return strings.Split(format.ChunkKey(rec.Content.Extents[0].ID, 0), ":")[1]
}

// The check detects every kind of lost data. Either the check repairs the damage, or the user can
// delete the affected object.
func TestCheckFindsDamage(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	at := func(d digest.Digest) string { return "r@" + string(d) }
	for _, c := range []struct {
		name   string
		damage func(t *testing.T, s *stock)
		want   func(s *stock) []string
		wayOut func(t *testing.T, s *stock) // the manual remedy, or nil if the repair fixes everything
	}{
		{name: "users of a layer", damage: func(t *testing.T, s *stock) { s.Groups.Lose(t, db.BackrefList("r", s.layer.Digest)) },
			want: func(s *stock) []string { return []string{"unrecorded use " + at(s.image.Digest)} }},
		{name: "a user of an image", damage: func(_ *testing.T, s *stock) {
			s.Groups.RemoveListEntries(db.BackrefList("r", s.image.Digest), db.TagBackref("v1"))
		},
			want: func(*stock) []string { return []string{"unrecorded use r:v1"} }},
		{name: "a user of a child", damage: func(t *testing.T, s *stock) { s.Groups.Lose(t, db.BackrefList("r", s.child.Digest)) },
			want: func(s *stock) []string { return []string{"unrecorded use " + at(s.index.Digest)} }},
		{name: "repositories of a blob", damage: func(t *testing.T, s *stock) { s.Groups.Lose(t, db.BlobBackrefList(s.layer.Digest)) },
			want: func(*stock) []string { return []string{"unrecorded use r"} }},
		{name: "a membership", damage: func(t *testing.T, s *stock) { s.Groups.Lose(t, db.LinkKey("r", s.layer.Digest)) },
			want: func(s *stock) []string { return []string{"missing membership " + at(s.image.Digest)} }},
		{name: "the list of manifests", damage: func(t *testing.T, s *stock) { s.Groups.Lose(t, db.ManifestsList("r")) },
			want: func(s *stock) []string {
				return []string{"unlisted manifest " + at(s.image.Digest), "unlisted manifest " + at(s.child.Digest), "unlisted manifest " + at(s.index.Digest), "unlisted manifest " + at(s.signed.Digest)}
			}},
		{name: "the list of tags", damage: func(t *testing.T, s *stock) { s.Groups.Lose(t, db.TagsList("r")) },
			want: func(*stock) []string { return []string{"unlisted tag r:v1", "unlisted tag r:index"} }},
		{name: "the list of referrers", damage: func(t *testing.T, s *stock) { s.Groups.Lose(t, db.ReferrersList("r", s.image.Digest)) },
			want: func(s *stock) []string { return []string{"unlisted referrer " + at(s.signed.Digest)} }},
		{name: "the catalog", damage: func(t *testing.T, s *stock) { s.Groups.Lose(t, db.CatalogList) },
			want: func(*stock) []string { return []string{"unlisted repository r"} }},
		{name: "a name too new", damage: func(t *testing.T, s *stock) {
			require.NoError(t, s.DB().Records().Append(t.Context(), db.TagsList("r"), format.Drop("v1", s.DB().Records().Now())))
			s.Pass(4)
		}, want: func(*stock) []string { return []string{"unlisted tag r:v1"} }},
		{name: "a tag", damage: func(t *testing.T, s *stock) { s.Groups.Lose(t, db.TagKey("r", "v1")) },
			want: func(*stock) []string { return []string{"name without tag r:v1", "leftover of a quota r:v1"} }},
		{name: "the ledger", damage: func(_ *testing.T, s *stock) {
			s.Groups.RemoveListEntries("ledger:r", (&db.QuotaItem{Kind: db.ItemBlob, Repository: "r", Digest: s.layer.Digest}).Entry())
		}, want: func(s *stock) []string { return []string{"missing in a quota " + at(s.layer.Digest)} }},
		{name: "an unused blob without a note", damage: func(t *testing.T, s *stock) {
			imagestest.PutBlob(t, s.Store, "r", imagestest.Random(10, 9))
			s.Groups.LoseAll("review:")
			s.Pass(4)
		}, want: func(*stock) []string {
			return []string{"forgotten garbage " + at(digest.FromBytes(imagestest.Random(10, 9)))}
		}},
		{name: "a blob without a repository", damage: func(t *testing.T, s *stock) {
			imagestest.PutBlob(t, s.Store, "r", imagestest.Random(10, 9))
			s.Groups.LoseAll("review:")
			s.Groups.Lose(t, db.LinkKey("r", digest.FromBytes(imagestest.Random(10, 9))))
			s.Pass(4)
		}, want: func(*stock) []string {
			d := digest.FromBytes(imagestest.Random(10, 9))
			return []string{"forgotten garbage " + string(d), "leftover of a quota " + at(d)}
		}},
		{name: "an upload without a note", damage: func(t *testing.T, s *stock) {
			_, err := s.Append(t.Context(), "r", "given-up", 0, "", strings.NewReader("a part"))
			require.NoError(t, err)
			s.Groups.LoseAll("review:")
			s.Pass(8 * 24)
		}, want: func(*stock) []string { return []string{"forgotten garbage r/given-up"} }},
		{name: "a membership without its blob", damage: func(t *testing.T, s *stock) {
			d := imagestest.PutBlob(t, s.Store, "r", imagestest.Random(10, 9)).Digest
			s.Groups.Lose(t, db.BlobKey(d))
			s.Groups.LoseAll("review:")
			s.Pass(4)
		}, want: func(*stock) []string {
			return []string{"forgotten garbage " + at(digest.FromBytes(imagestest.Random(10, 9)))}
		}},
		{name: "a layer", damage: func(t *testing.T, s *stock) { s.Groups.Lose(t, db.BlobKey(s.layer.Digest)) },
			want: func(s *stock) []string { return []string{"missing layer " + at(s.image.Digest)} },
			wayOut: func(t *testing.T, s *stock) {
				require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", s.image.Digest, ""))
			}},
		{name: "a layer and its membership", damage: func(t *testing.T, s *stock) {
			s.Groups.Lose(t, db.BlobKey(s.layer.Digest))
			s.Groups.Lose(t, db.LinkKey("r", s.layer.Digest))
		}, want: func(s *stock) []string {
			return []string{"missing layer " + at(s.image.Digest)}
		}, wayOut: func(t *testing.T, s *stock) {
			imagestest.PutBlob(t, s.Store, "r", imagestest.Random(300_000, 1))
		}},
		{name: "a child", damage: func(t *testing.T, s *stock) { s.Groups.Lose(t, db.ManifestKey("r", s.child.Digest)) },
			want: func(s *stock) []string {
				config, layer := digest.FromBytes(imagestest.Random(100, 2)), digest.FromBytes(imagestest.Random(1000, 1_000_002))
				return []string{"missing manifest " + at(s.index.Digest), "name without manifest " + at(s.child.Digest), "leftover of a quota " + at(s.child.Digest), "forgotten garbage " + at(config), "forgotten garbage " + at(layer)}
			}, wayOut: func(t *testing.T, s *stock) {
				require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", s.index.Digest, ""))
			}},
		{name: "an image", damage: func(t *testing.T, s *stock) { s.Groups.Lose(t, db.ManifestKey("r", s.image.Digest)) },
			want: func(s *stock) []string {
				return []string{"tag without manifest r:v1", "name without manifest " + at(s.image.Digest), "leftover of a quota " + at(s.image.Digest), "forgotten garbage " + at(s.layer.Digest), "forgotten garbage " + at(s.config.Digest)}
			}, wayOut: func(t *testing.T, s *stock) { require.NoError(t, imagestest.DeleteTag(t.Context(), s, "r", "v1", "")) }},
		{name: "the content of a manifest", damage: func(_ *testing.T, s *stock) {
			big := imagestest.Image(s.T, s.config, func(m *v1.Manifest) { m.Annotations = map[string]string{"a": strings.Repeat("b", 100_000)} }, s.layer)
			s.Put("r", big, "big")
			s.Pass(15)
			s.Groups.LoseAll("chunk:" + s.chunk(db.ManifestKey("r", digest.FromBytes(big))))
		}, want: func(s *stock) []string {
			big := imagestest.Image(s.T, s.config, func(m *v1.Manifest) { m.Annotations = map[string]string{"a": strings.Repeat("b", 100_000)} }, s.layer)
			return []string{"unreadable manifest " + at(digest.FromBytes(big))}
		}, wayOut: func(t *testing.T, s *stock) {
			got, err := s.Tag(t.Context(), "r", "big")
			require.NoError(t, err)
			require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", got.Digest, ""))
		}},
		{name: "a quarantined manifest", damage: func(t *testing.T, s *stock) {
			rec, err := s.DB().Records().Read(t.Context(), db.ManifestKey("r", s.image.Digest))
			require.NoError(t, err)
			_, err = s.DB().SetState(t.Context(), rec, format.StateQuarantined, 1)
			require.NoError(t, err)
		}, want: func(s *stock) []string {
			return []string{"unreadable manifest " + at(s.image.Digest)}
		}, wayOut: func(t *testing.T, s *stock) {
			require.NoError(t, imagestest.DeleteManifest(t.Context(), s, "r", s.image.Digest, ""))
		}},
		{name: "a layer that has just been pushed", damage: func(t *testing.T, s *stock) {
			layer := imagestest.PutBlob(t, s.Store, "r", imagestest.Random(70_000, 7))
			s.Put("r", imagestest.Image(t, s.config, nil, layer), "new")
			rec, err := s.DB().Records().Read(t.Context(), db.BlobKey(layer.Digest))
			require.NoError(t, err)
			_, err = s.DB().SetState(t.Context(), rec, format.StateQuarantined, 1)
			require.NoError(t, err)
		}, want: func(s *stock) []string {
			got, err := s.Tag(t.Context(), "r", "new")
			require.NoError(t, err)
			return []string{"missing layer " + at(got.Digest)}
		}, wayOut: func(t *testing.T, s *stock) {
			imagestest.PutBlob(t, s.Store, "r", imagestest.Random(70_000, 7))
		}},
		{name: "all manifests", damage: func(_ *testing.T, s *stock) {
			s.Groups.LoseAll("manifest:")
			s.Groups.LoseAll("tag:")
			s.Groups.LoseAll("member:")
			s.Groups.LoseAll("blob:")
			s.Groups.LoseAll("ledger:")
		}, want: func(s *stock) (list []string) {
			for _, m := range []*db.Manifest{s.image, s.child, s.index, s.signed} {
				list = append(list, "name without manifest "+at(m.Digest))
			}
			return append(list, "name without referrer "+at(s.signed.Digest), "name without tag r:v1", "name without tag r:index", "empty repository r")
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := newStock(t)
			c.damage(t, s)
			want := c.want(s)
			require.ElementsMatch(t, want, problems(s.Fsck(false)))
			for _, passes := range []bool{false, true} {
				require.ElementsMatch(t, want, problems(s.Fsck(false, func(o *integrity.Options) { o.Memory, o.InPasses = 400, passes })), "in many parts")
			}
			found := s.Fsck(true)
			require.ElementsMatch(t, want, problems(found))
			for _, f := range found {
				require.Empty(t, f.Error)
				require.NotEmpty(t, f.Remedy)
				require.True(t, f.Repaired || c.wayOut != nil, f.String())
			}
			if c.wayOut != nil {
				c.wayOut(t, s)
			}
			require.Empty(t, problems(s.Fsck(true)))
			s.Pass(9)
			require.Empty(t, problems(s.Fsck(false)))
		})
	}
}

// A followed repository refuses pushes and deletions, so its findings need another remedy.
func TestRemedyInFollowedRepository(t *testing.T) {
	s := newStock(t)
	owner, err := s.Owner(t.Context(), "r")
	require.NoError(t, err)
	owner.Source = "hq"
	require.NoError(t, s.SetOwner(t.Context(), "r", owner))
	s.Groups.Lose(t, db.BlobKey(s.layer.Digest))
	found := s.Fsck(false)
	require.Len(t, found, 1)
	require.Contains(t, found[0].Remedy, `"follow resume hq r"`)
}
