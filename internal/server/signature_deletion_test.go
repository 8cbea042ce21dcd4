package server_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// startWithReleases starts a registry whose tags v* are immutable. Only root is an administrator.
func startWithReleases(t *testing.T) (root, lead registrytest.Client) {
	r := configFile{elliptics: oneGroup(t), more: loginsOf(t, "root", "lead") + `
policy:
  access:
    - {name: all, repositories: ["**"], push: [users], delete: [users]}
    - {name: operators, admin: [root]}
  immutable: [{name: releases, repositories: ["**"], tags: ["v*"]}]
`}.start(t)
	login := func(user string) registrytest.Client {
		token := r.changeToken(http.StatusCreated, user, "create", `{}`)
		return registrytest.New(t, r.url).With("Authorization", "Bearer "+token.Secret)
	}
	return login("root"), login("lead")
}

func TestSignatureOfAnImmutableTagNeedsAdmin(t *testing.T) {
	t.Parallel()
	root, lead := startWithReleases(t)
	platform := registrytest.Image("released")
	release := lead.Push("app", registrytest.Index(platform), "v1")
	nightly := lead.Push("app", registrytest.Image("nightly"), "nightly")
	attach := func(subject registrytest.Manifest, artifactType string) string {
		return lead.Push("app", registrytest.Referrer(subject, artifactType, registrytest.Layer("attached"))).Digest.String()
	}
	legacyTag := images.DigestTag(release.Digest) + ".sig"
	legacy := lead.Push("app", registrytest.Image("legacy signature"), legacyTag)

	const manifests = "/v2/app/manifests/"
	protected := []string{attach(release, signatures.TypeNotation), attach(platform, signatures.TypeCosignReferrer), legacyTag, legacy.Digest.String()}
	for _, reference := range protected {
		require.Contains(t, lead.Expect(http.StatusMethodNotAllowed, "DELETE", manifests+reference, nil).Text(), "immutable tag v1")
		field := "digest"
		if reference == legacyTag {
			field = "tag"
		}
		lead.PostJSON(http.StatusConflict, "/ui/delete", fmt.Sprintf(`{"repository": "app", %q: [%q]}`, field, reference))
		lead.Expect(http.StatusOK, "HEAD", manifests+reference, nil, "Accept", manifestType)
	}
	root.PostJSON(http.StatusOK, "/ui/delete", fmt.Sprintf(`{"repository": "app", "digest": [%q]}`, protected[0]))
	for _, reference := range protected[1:] {
		root.Expect(http.StatusAccepted, "DELETE", manifests+reference, nil)
	}
	for _, reference := range []string{attach(nightly, signatures.TypeNotation), attach(release, "application/spdx+json")} {
		lead.Expect(http.StatusAccepted, "DELETE", manifests+reference, nil)
	}
}

func TestOverwritingSignaturesOfAnImmutableTagNeedsAdmin(t *testing.T) {
	t.Parallel()
	root, lead := startWithReleases(t)
	first, second := registrytest.Layer("first signature"), registrytest.Layer("second signature")
	onlyFirst := registrytest.ImageFor("amd64", first)
	both := registrytest.ImageFor("amd64", first, second)
	onlySecond := lead.Push("app", registrytest.ImageFor("amd64", second))
	platform := registrytest.Image("released")
	release := lead.Push("app", registrytest.Index(platform), "v1")

	const manifests = "/v2/app/manifests/"
	for _, signed := range []registrytest.Manifest{release, platform} {
		tag := images.DigestTag(signed.Digest) + ".sig"
		lead.Push("app", onlyFirst, tag)
		lead.Push("app", both, tag) // This is how cosign adds a signature.
		for _, reference := range []string{tag, onlySecond.Digest.String() + "?tag=" + tag} {
			refusal := lead.Expect(http.StatusForbidden, "PUT", manifests+reference, onlySecond.Content, "Content-Type", manifestType)
			require.Contains(t, refusal.Text(), "immutable tag v1")
		}
		// Go clients, such as cosign, would find no signature in this manifest.
		hiding := strings.TrimSuffix(strings.TrimSpace(string(both.Content)), "}") + `, "Layers": []}`
		lead.Expect(http.StatusForbidden, "PUT", manifests+tag, []byte(hiding), "Content-Type", manifestType)
		moveBack := fmt.Sprintf(`{"repository": "app", "tag": [%q], "version": %q}`, tag, onlyFirst.Digest)
		require.Contains(t, lead.PostJSON(http.StatusConflict, "/ui/undelete", moveBack).Text(), "immutable tag v1")
		lead.Pull("app", tag, both)
		root.PostJSON(http.StatusOK, "/ui/undelete", moveBack)
		root.Push("app", onlySecond, tag)
	}

	nightly := lead.Push("app", registrytest.Image("nightly"), "nightly")
	for _, unprotected := range []string{images.DigestTag(nightly.Digest) + ".sig", images.DigestTag(release.Digest) + ".sbom"} {
		lead.Push("app", onlyFirst, unprotected)
		lead.Push("app", onlySecond, unprotected)
	}
}
