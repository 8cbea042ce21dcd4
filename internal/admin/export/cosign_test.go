package export

import (
	"maps"
	"slices"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// addSaved adds a manifest as "cosign save" does, with a layer for each text.
func (l *layout) addSaved(kind string, texts ...string) v1.Descriptor {
	m := image(l.blob("{}"))
	for _, text := range texts {
		m.Layers = append(m.Layers, l.blob(text))
	}
	added := l.manifest(m, digest.SHA256)
	l.entries[len(l.entries)-1].Annotations = map[string]string{"kind": "dev.cosignproject.cosign/" + kind}
	l.write(v1.ImageIndexFile, encode(l.t, registrytest.IndexOf(l.entries...)))
	return added
}

func TestImportOfCosignSaveLosesNoSignature(t *testing.T) {
	s := registry(t)
	var prefix string
	var want digest.Digest
	for _, step := range []struct {
		signers           []string
		overwrite, isKept bool
	}{
		{signers: []string{"ann"}},
		{signers: []string{"ann", "bob"}},
		{signers: []string{"ann"}, isKept: true},
		{signers: []string{"bob", "cat"}, isKept: true},
		{signers: []string{"cat"}, overwrite: true},
	} {
		l := newLayout(t, t.TempDir())
		signatures := l.addSaved("sigs", step.signers...)
		prefix = "sha256-" + l.addSaved("image", "layer").Digest.Encoded()
		attestations := l.addSaved("atts", "provenance")
		opt := importer.Options{As: "app", Overwrite: step.overwrite, DryRun: true}
		dry := runImport(t, openSource(t, l.dir), s, opt)
		opt.DryRun = false
		report := runImport(t, openSource(t, l.dir), s, opt)
		require.Empty(t, report.Problems)
		require.Equal(t, step.isKept, len(report.Kept) == 1, "%v", step)
		require.Equal(t, report.Kept, dry.Kept)
		require.Equal(t, report.Total.Tags, dry.Total.Tags)
		if !step.isKept {
			want = signatures.Digest
		}
		require.Equal(t, map[string]digest.Digest{prefix + ".sig": want, prefix + ".att": attestations.Digest}, contentsOf(t, s)["app"].Tags)
	}

	// A client's signatures may be extended too.
	client := pusher{t, s, "signed"}
	client.put(image(client.blob("{}"), client.blob("ann")), prefix+".sig")
	l := newLayout(t, t.TempDir())
	l.addSaved("image", "layer")
	both := l.addSaved("sigs", "ann", "bob")
	runImport(t, openSource(t, l.dir), s, importer.Options{As: "signed"})
	require.Equal(t, []digest.Digest{both.Digest}, slices.Collect(maps.Values(contentsOf(t, s)["signed"].Tags)))
}

func TestImportOfCosignSaveGuessesNoSubject(t *testing.T) {
	l := newLayout(t, t.TempDir())
	l.addSaved("sigs", "ann")
	check := func() {
		report := runImport(t, openSource(t, l.dir), registry(t), importer.Options{As: "app"})
		require.Contains(t, problems(report)["app"], "not exactly one image")
		require.Zero(t, report.Total.Tags)
	}
	check()
	l.addSaved("image", "one")
	l.addSaved("image", "two")
	check()
}

func TestImportOfCosignSaveBringsItsBundles(t *testing.T) {
	l := newLayout(t, t.TempDir())
	unlisted := func(subject v1.Descriptor) v1.Descriptor {
		m := image(l.blob("{}"), l.blob("a bundle"))
		m.Subject = &subject
		added := l.manifest(m, digest.SHA256)
		l.entries = l.entries[:len(l.entries)-1]
		l.write(v1.ImageIndexFile, encode(t, registrytest.IndexOf(l.entries...)))
		return added
	}
	bundle := unlisted(l.addSaved("image", "layer"))
	leftover := unlisted(l.blob("the image of an earlier save"))
	s := registry(t)
	require.Empty(t, runImport(t, openSource(t, l.dir), s, importer.Options{As: "app"}).Problems)
	_, err := s.Manifest(t.Context(), "app", bundle.Digest)
	require.NoError(t, err)
	_, err = s.Manifest(t.Context(), "app", leftover.Digest)
	require.ErrorIs(t, err, images.ErrManifestUnknown)
}
