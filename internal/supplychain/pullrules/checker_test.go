package pullrules

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestOnlyAttachmentsAreExempt(t *testing.T) {
	f := newFixture(t)
	subject := f.image()
	f.sign(f.release, subject)
	for _, s := range shapes {
		want := unsigned
		if s.isAttachment {
			want = ""
		}
		m := f.put(s.build(f, subject))
		assert.Equal(t, want, f.verdict(m), s.name)
		assert.Equal(t, want, f.verdict(f.index(f.index(m))), "%s in an index", s.name)
		byPusher := f.Check(t.Context(), Pull{Repository: repository, Manifest: m, MayPush: true})
		assert.Equal(t, s.isAttachment || s.name == realChart, len(byPusher) == 0, "%s, for a client that may push", s.name)
	}
}

func TestReasonNamesTheRejectedSignature(t *testing.T) {
	f := newFixture(t)
	image := f.image()
	f.sign(f.staging, image)
	require.Equal(t, unsigned+" (a signature was rejected: not signed by a trusted key or CA)", f.verdict(image))
	f.rule.Signers = []string{"release", "staging"}
	f.reload()
	require.Empty(t, f.verdict(image))
	f.trust = f.trust.Only([]string{"release"})
	f.reload()
	require.Contains(t, f.verdict(image), "refused: it is not signed by release or staging", "after the key was removed")
}

func TestEveryMatchingRuleApplies(t *testing.T) {
	f := newFixture(t)
	f.Configure(&policy.Rules{Access: &policy.Access{}, Pull: []policy.PullRule{
		{Name: "trial", Repositories: policy.Patterns{"**"}, Signers: []string{"staging"}},
		{Name: "production", Repositories: policy.Patterns{"prod/*"}, Signers: []string{"release"}, Enforce: true, Exempt: []string{"robot:signer"}},
		{Name: "other", Repositories: policy.Patterns{"dev/*"}, Signers: []string{"release"}, Enforce: true},
	}}, f.trust)
	pull := Pull{Repository: repository, Manifest: f.image()}
	trial := Violation{Rule: "trial", Status: Reported, Reason: "it is not signed by staging", LacksSignature: true}
	require.Equal(t, []Violation{{Rule: "production", HasExempt: true, Status: Refused, Reason: "it is not signed by release", LacksSignature: true}, trial}, f.Check(t.Context(), pull))

	f.opt.Mirrored = func(name string) bool { return name == repository }
	require.True(t, slices.ContainsFunc(f.Check(t.Context(), pull), Violation.Refuses), "the pattern names the upstream prod")
	pull.User.Name = "robot:signer"
	require.Equal(t, []Violation{trial}, f.Check(t.Context(), pull))
}

func TestExceptionCoversAnIndexAndItsPlatformsUntilItEnds(t *testing.T) {
	f := newFixture(t)
	platform, other := f.image(), f.image()
	index, until := f.index(platform), time.Now().Add(3*day).UTC()
	f.rule.Exceptions = []policy.Exception{
		{ID: string(index.Digest), Until: until},
		{ID: string(other.Digest), Until: until, Repositories: policy.Patterns{"prod/other"}},
	}
	f.reload()
	require.Empty(t, f.verdict(index))
	require.Empty(t, f.verdict(platform))
	require.Equal(t, unsigned, f.verdict(other))
	require.Equal(t, unsigned, f.verdict(f.index(platform)))
	require.Equal(t, []Violation{{Rule: "production", Status: Upcoming, From: until, Reason: "it is not signed by release", Excepted: true, LacksSignature: true}},
		f.Check(t.Context(), Pull{Repository: repository, Manifest: platform, Within: Notice}))
	f.ahead = 3 * day
	require.Equal(t, unsigned, f.verdict(platform))
}

func TestExpiryOfASignatureIsAnnounced(t *testing.T) {
	f := newFixture(t)
	image := f.image()
	cases := signaturetest.Cases()
	signed := cases[slices.IndexFunc(cases, func(c signaturetest.Case) bool { return c.Name == "bundle/certificate" })].Sign(t, imagestest.PointTo(image))
	ca, err := signature.New([]signature.Source{{Name: "ca", File: signed.CA}})
	require.NoError(t, err)
	f.trust, f.rule.Signers = f.trust.With(ca), []string{"ca", "release"}
	f.reload()
	f.attachBundle(image, signed.Content)
	require.Empty(t, f.verdict(image))

	soon := Pull{Repository: repository, Manifest: image, Within: Notice}
	list := f.Check(t.Context(), soon)
	require.Len(t, list, 1)
	require.Equal(t, Upcoming, list[0].Status)
	require.WithinDuration(t, time.Now().Add(day), list[0].From, time.Hour)
	f.ahead = 2 * day
	require.Contains(t, f.verdict(image), "refused: it is not signed by ca or release (a signature was rejected: the certificate or its CA expired")
	f.ahead = 0
	f.sign(f.release, image)
	require.Empty(t, f.Check(t.Context(), soon), "another signature lasts longer")
}

// A check that reaches a limit must neither pass nor call the image unsigned.
func TestLimitsLeaveTheVerdictUndecided(t *testing.T) {
	longtest.Skip(t)
	t.Run("many bundles", func(t *testing.T) {
		f := newFixture(t)
		image := f.image()
		bundle := f.staging.Bundle(imagestest.PointTo(image))
		for range maxSignatureReads + 1 {
			f.attachBundle(image, bundle)
		}
		require.Equal(t, "undecided: not all of its signatures were checked, because the image has too many signatures to check at once", f.verdict(image))
		require.Contains(t, f.verdict(image), unsigned, "a retry checks the remaining signatures")
		f.sign(f.release, image)
		require.Empty(t, f.verdict(image))
	})
	t.Run("many legacy signatures", func(t *testing.T) {
		f := newFixture(t)
		image, others := f.image(), slices.Repeat([]*signaturetest.Signer{f.staging}, signatures.MaxPerArtifact)
		f.signLegacy(image, signatureTag(image), slices.Insert(others, 0, f.release)...)
		require.Contains(t, f.verdict(image), "undecided: not all of its signatures were checked, because only the newest 32")
		f.signLegacy(image, signatureTag(image), append(others, f.release)...)
		require.Empty(t, f.verdict(image))
	})
	t.Run("a large bundle", func(t *testing.T) {
		f := newFixture(t)
		image := f.image()
		f.attachBundle(image, append(f.release.Bundle(imagestest.PointTo(image)), bytes.Repeat([]byte(" "), 4<<20)...))
		require.Equal(t, "undecided: one of its signatures was not checked, because it is larger than 4 MiB", f.verdict(image))
	})
	t.Run("many indexes", func(t *testing.T) {
		f := newFixture(t)
		image := f.image()
		f.sign(f.release, f.index(image))
		require.Empty(t, f.verdict(image))
		for range maxReads {
			f.index(image)
		}
		require.Empty(t, f.verdict(image), "the signed index is remembered")
		f.restart(f.images)
		require.Contains(t, f.verdict(image), "undecided: more than 1000 manifests refer to it")
	})
	t.Run("deep nesting", func(t *testing.T) {
		f := newFixture(t)
		m := f.index()
		for range maxDepth {
			m = f.index(m)
		}
		require.Equal(t, "undecided: "+errTooDeep.Error(), f.verdict(m))
	})
}

func TestStorageFailureIsUndecided(t *testing.T) {
	f := newFixture(t)
	image := f.image()
	f.sign(f.release, image)
	require.Empty(t, f.verdict(image))
	f.groups.Stop(1)
	list := f.Check(t.Context(), Pull{Repository: repository, Manifest: image})
	require.Len(t, list, 1)
	require.Equal(t, Undecided, list[0].Status)
	require.Error(t, list[0].Err)
	_, err := f.Forecast(t.Context())
	require.Error(t, err)

	f.rule.Enforce = false
	f.reload()
	require.Contains(t, f.verdict(image), "reported: it could not be checked")
	f.groups.Start(1)
}

func TestForecast(t *testing.T) {
	f := newFixture(t)
	signed, excepted, platform, deleted := f.image("signed"), f.image("excepted"), f.image(), f.image()
	f.image("never-pulled")
	index := f.put(f.index(platform).Content, "multi")
	for _, m := range []*images.Manifest{signed, f.sign(f.release, signed), excepted, index, platform} {
		f.images.Pulled(repository, m.Digest)
	}
	require.NoError(t, f.images.StorePulls(t.Context()))
	f.images.Pulled(repository, deleted.Digest)
	require.NoError(t, imagestest.DeleteManifest(t.Context(), f.images, repository, deleted.Digest, ""))
	f.images.Pulled("dev/app", imagestest.PutImage(t, f.images, "dev/app", 1, "1").Digest)

	forecast := func() (map[Status]int, []string) {
		f.reload()
		got, err := f.Forecast(t.Context())
		require.NoError(t, err)
		var tags []string
		for _, image := range got.Images {
			require.NotEmpty(t, image.Tags, "the platform is listed separately")
			tags = append(tags, image.Tags...)
		}
		for _, p := range got.Problems() {
			require.Contains(t, p.Remedy, "An exception tolerates an image until it expires")
		}
		return got.Counts["production"], tags
	}
	f.rule.Exceptions = []policy.Exception{{ID: string(excepted.Digest), Until: time.Now().Add(Notice + day)}}
	counts, tags := forecast()
	require.Equal(t, map[Status]int{Refused: 1}, counts)
	require.Equal(t, []string{"multi"}, tags)

	f.ahead = 2 * day
	counts, tags = forecast()
	require.Equal(t, map[Status]int{Refused: 1, Upcoming: 1}, counts)
	require.Equal(t, []string{"multi", "excepted"}, tags)

	f.rule.Enforce = false
	counts, _ = forecast()
	require.Equal(t, map[Status]int{Reported: 2}, counts)

	f.ahead = Recently + 2*day
	_, tags = forecast()
	require.Empty(t, tags)
}
