package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/backupcmd"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// leakMark begins each layer that only the leaked image has.
const leakMark = "a leaked key"

// leak is a generated image with a secret, and the registry that has it.
type leak struct {
	*clitest.Site
	random *rand.Rand

	root      registrytest.Manifest
	platforms []registrytest.Manifest
	manifests []registrytest.Manifest // including the attachments
	bystander registrytest.Manifest   // shares the base layer
	// staysReadable is true if a tag, an index, or a repository keeps a part of the image.
	staysReadable bool
}

func (l *leak) maybe() bool { return l.random.IntN(3) == 0 }

func (l *leak) push() {
	api, base := l.API(), registrytest.Layer("the base")
	l.bystander = api.Push("app", registrytest.ImageFor("amd64", base, registrytest.Layer("harmless")), "clean")
	for _, architecture := range []string{"amd64", "arm64"}[:1+l.random.IntN(2)] {
		l.platforms = append(l.platforms, registrytest.ImageFor(architecture, base, registrytest.Layer(leakMark+" for "+architecture)))
	}
	switch l.random.IntN(4) {
	case 0:
		l.platforms = l.platforms[:1]
		l.root = l.platforms[0]
	case 1:
		l.root = registrytest.Index(l.platforms...)
	case 2:
		l.root = registrytest.Index(registrytest.Index(l.platforms...))
	default:
		l.root = registrytest.Build("1", l.platforms...)
	}
	api.Push("app", l.root, "leak")
	l.manifests = []registrytest.Manifest{l.root}
	for i := 0; i < len(l.manifests); i++ {
		m := l.manifests[i]
		l.manifests = append(l.manifests, m.Children...)
		provenance := registrytest.Layer(fmt.Sprint(leakMark, " in attachment ", i))
		switch kind := l.random.IntN(9); {
		case len(l.manifests) > 10:
		case kind < 3:
			l.manifests = append(l.manifests, api.Push("app", registrytest.Referrer(m, "application/example", provenance)))
		case kind < 5:
			l.manifests = append(l.manifests, api.Push("app", registrytest.ImageFor("amd64", provenance), "sha256-"+m.Digest.Encoded()+".att"))
		}
	}
}

// spread repeats uploads, and copies parts of the image.
func (l *leak) spread() {
	api, platform := l.API(), l.platforms[l.random.IntN(len(l.platforms))]
	secret := platform.Blobs[len(platform.Blobs)-1]
	if l.maybe() {
		api.PushBlob("app", secret)
	}
	if l.maybe() {
		api.Expect(http.StatusCreated, "POST", "/v2/app/blobs/uploads/?from=app&mount="+string(secret.Digest), nil)
	}
	isIndex := platform.Digest != l.root.Digest
	l.staysReadable = true
	switch way := l.random.IntN(12); {
	case way == 0:
		api.Push("other", l.root, "copy")
	case way == 1:
		api.Push("other", platform)
	case way == 2:
		api.Push("other", l.root, "copy")
		l.Run(0, "repository rm other")
	case way == 3:
		api.PushBlob("other", secret)
	case way == 4 && isIndex:
		api.Push("app", platform, "platform")
	case way == 5 && isIndex:
		api.Push("app", registrytest.Index(platform, l.bystander), "mixed")
	default:
		l.staysReadable = false
	}
}

// purge follows the command's advice until it succeeds.
func (l *leak) purge(flags string) {
	command := "purge --yes --keep-shared app@" + string(l.root.Digest) + flags
	if l.staysReadable {
		var report backupcmd.PurgeReport
		l.JSON(cli.StatusProblems, command, &report)
		require.NotEmpty(l.T, report.Remaining)
		l.API().Do("DELETE", "/v2/app/manifests/platform", nil)
		for _, m := range l.mixedIndexes() {
			l.API().Do("DELETE", "/v2/app/manifests/"+string(m.Digest), nil)
		}
		for range 3 { // An index must precede its platforms.
			for _, r := range report.Remaining {
				clitest.RunIn(l.T, l.Dir, "purge", "--yes", r.Repository+"@"+string(r.Digest))
			}
		}
	}
	l.Run(0, command)
}

func (l *leak) mixedIndexes() (indexes []registrytest.Manifest) {
	for _, platform := range l.platforms {
		indexes = append(indexes, registrytest.Index(platform, l.bystander))
	}
	return indexes
}

func (l *leak) markedLayers() (layers []registrytest.Blob) {
	for _, m := range l.manifests {
		layers = append(layers, m.Blobs...)
	}
	return slices.DeleteFunc(layers, func(b registrytest.Blob) bool { return !bytes.HasPrefix(b.Content, []byte(leakMark)) })
}

// requireUnreadable checks that a registry serves no marked layer.
func (l *leak) requireUnreadable(api registrytest.Client) {
	for _, repository := range []string{"app", "other"} {
		for _, layer := range l.markedLayers() {
			api.Expect(http.StatusNotFound, "GET", "/v2/"+repository+"/blobs/"+string(layer.Digest), nil)
		}
	}
}

// A purge exits with 1 exactly if a part of the image stays readable. After status 0, neither the
// registry nor an import from its bucket has the image, and other images are intact.
func TestModelOfPurges(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	seedtest.Run(t, "seed ", 1, 12, func(t *testing.T, seed uint64) {
		fake := s3test.NewServer(t)
		l := &leak{Site: clitest.NewBucketSite(t, fake), random: rand.New(rand.NewPCG(seed, 0))}
		l.Configure("sync: none}", "sync: none}, delete: {enabled: true}")
		l.Serve()
		l.push()
		l.spread()
		l.Run(0, "bucket sync")
		backedUp := time.Now()
		if l.maybe() {
			l.Stop()
			l.Serve()
		}
		switch history := l.random.IntN(9); {
		case l.staysReadable:
		case history < 3:
			l.Run(0, "rm app:leak")
		case history < 5: // Only the snapshots then know the image's parts.
			l.Run(0, "rm app:leak")
			l.Run(0, "garbage-collect --now")
			l.Run(0, "purge --yes --keep-shared --backups app@"+string(l.root.Digest))
			l.requireNotInBucket(fake, backedUp)
			return
		}

		inTwoSteps := l.maybe()
		if inTwoSteps {
			l.purge("")
		} else {
			l.purge(" --backups")
		}
		l.requireUnreadable(l.API())
		for _, m := range l.manifests {
			l.API().Expect(http.StatusNotFound, "GET", "/v2/app/manifests/"+string(m.Digest), nil)
			l.API().Expect(http.StatusNotFound, "GET", "/v2/other/manifests/"+string(m.Digest), nil)
		}
		l.API().Pull("app", "clean", l.bystander)
		if inTwoSteps {
			l.Run(0, "purge --yes --keep-shared --backups app@"+string(l.root.Digest))
		}
		l.requireNotInBucket(fake, backedUp)
	})
}

func (l *leak) requireNotInBucket(fake *s3test.Server, backedUp time.Time) {
	for _, layer := range l.markedLayers() {
		require.Empty(l.T, clitest.BlobObjects(l.T, fake.Client(l.T), string(layer.Content)), "%s", layer.Content)
	}
	imported := clitest.NewBucketSite(l.T, fake)
	clitest.RunIn(l.T, imported.Dir, "import", "s3://images/production", "--include-purged", "--at", backedUp.Format(time.RFC3339Nano))
	server := clitest.NewSite(l.T, "")
	imported.CopyDataTo(server)
	server.Serve()
	server.API().Pull("app", "clean", l.bystander)
	l.requireUnreadable(server.API())
}

func TestPurgeNamesCopiesOutsideOfImages(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	s := clitest.NewSite(t, "")
	s.Configure("/data", "/elliptics-registry") // the default on Distribution's volume
	s.Serve()
	image := s.API().Push("app", registrytest.Image(leakMark), "1")
	upload := s.API().Expect(http.StatusAccepted, "POST", "/v2/app/blobs/uploads/", nil).Header
	s.API().Expect(http.StatusAccepted, "PATCH", upload.Get("Location"), []byte(leakMark))
	hash := image.Blobs[1].Digest.Encoded()
	file := filepath.Join(s.Dir, "docker/registry/v2/blobs/sha256", hash[:2], hash, "data")
	clitest.WriteWithParents(t, file, leakMark)

	purge := "purge app@" + string(image.Digest)
	require.Contains(t, s.Run(cli.StatusUsage, purge), file)
	for range 2 {
		said := s.Run(cli.StatusProblems, purge+" --yes")
		require.Contains(t, said, "stays readable in "+file)
		require.Regexp(t, "unfinished upload "+upload.Get("Docker-Upload-UUID")+" .* garbage-collect --now", said)
	}
	require.NoError(t, os.Remove(file))
	s.Run(0, purge+" --yes")
}
