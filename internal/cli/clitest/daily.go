package clitest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// DailySite is a registry with pushed, overwritten, running, mirrored, and followed images.
type DailySite struct {
	*Member
	Dir          string
	Issuer       *oidctest.Issuer
	Overwritten  digest.Digest
	DeleteEvents atomic.Int64
}

func (s *DailySite) Fill(store *images.Store) {
	p := &Pusher{T: s.T, Store: store}
	s.Overwritten = p.Image("shop/app", "latest", "anna", "first", nil).Digest
	platform := p.Image("shop/app", "", "anna", "second", nil)
	platform.Platform = &v1.Platform{OS: "linux", Architecture: "arm64"}
	index := p.Put("shop/app", "latest", "anna", registrytest.IndexOf(platform))
	p.Image("shop/app", "", "anna", "a signature", &index)
	for _, tag := range []string{"latest", "a", "b"} {
		p.Image("shop/app", tag, "anna", "third", nil)
	}
	p.Image("shop/app", "v1", "anna", "a release", nil)
	p.Image("shop/app", "", "anna", "still being pushed", nil)
	for _, repository := range []string{"shop/web", "public/base", "private/app", "copy/app"} {
		p.Image(repository, "1", "anna", "old", nil)
		p.Image(repository, "1", "anna", "new", nil)
	}
	ctx := s.T.Context()
	require.NoError(s.T, store.SetOwner(ctx, "copy/app", images.Owner{Source: "hq", URL: "https://hq.test", Repository: "app"}))
	report := running.Report{Environment: "production", Images: []running.Image{{Repository: "shop/web", Reference: "1"}}}
	require.NoError(s.T, running.Replace(ctx, store, report))
}

func (s *DailySite) Args(line, address string) []string {
	return strings.Fields(strings.NewReplacer("URL", address, "FULL", string(s.Overwritten), "HEX", s.Overwritten.Encoded()[:12], "SHORT", cli.ShortDigest(s.Overwritten)).Replace(line))
}

func (s *DailySite) Locally(line string) Result {
	return Run(s.T, append(s.Args(line, ""), "--config", s.Config)...)
}

// Remotely runs a command after "docker login" with USER:PASSWORD, or without a login for "".
func (s *DailySite) Remotely(login, line string) Result {
	s.T.Setenv("DOCKER_CONFIG", s.Dir)
	filetest.Write(s.T, filepath.Join(s.Dir, "config.json"), DockerConfig(s.Base, login))
	return Run(s.T, s.Args(line, s.Base)...)
}

// Stored returns all tags and manifests.
func (s *DailySite) Stored() (names []string) {
	WithImageStore(s.T, s.Data, time.Now, nil, func(store *images.Store) {
		repositories, _, err := store.Repositories(s.T.Context(), "", 100)
		require.NoError(s.T, err)
		for _, repository := range repositories {
			manifests, tags, err := store.DB().Lists(s.T.Context(), repository)
			require.NoError(s.T, err)
			digests, _ := manifests.Names("", 100)
			names = append(names, fmt.Sprint(repository, digests))
			tagNames, _ := tags.Names("", 100)
			for _, name := range tagNames {
				tag, err := store.Tag(s.T.Context(), repository, name)
				require.NoError(s.T, err)
				names = append(names, images.Name(repository, name, tag.Digest))
			}
		}
	})
	return names
}

func (s *DailySite) AwaitAudit(text string) {
	require.Eventually(s.T, func() bool {
		log, err := os.ReadFile(filepath.Join(s.Dir, "audit.log"))
		return err == nil && strings.Contains(string(log), text)
	}, time.Minute, 10*time.Millisecond, text)
}
