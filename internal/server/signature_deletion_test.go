package server_test

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/signatures"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestSignatureOfAnImmutableTagNeedsAdmin(t *testing.T) {
	t.Parallel()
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
	root, lead := login("root"), login("lead")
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
