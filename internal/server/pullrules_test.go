package server_test

import (
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// pullRules returns a configuration that requires a signature in the repositories that match
// pattern.
func pullRules(t testing.TB, keyFile, pattern, mode string) string {
	return fmt.Sprintf(`
auth: {htpasswd: {realm: r, path: %s}}
signatures: [{name: release, file: %s}]
policy:
  access:
    - {name: all, repositories: ["**"], push: [alice, signer], delete: [alice], pull: [bob], scan: [scanner]}
  pull:
    - {name: production, repositories: [%q], signers: [release], mode: %s, exempt: [signer]}
`, passwords(t, "alice", "bob", "signer", "scanner", "eve"), keyFile, pattern, mode)
}

// putBlobs pushes blobs of one media type to shop/app, and returns their descriptors.
func putBlobs(t testing.TB, url, mediaType string, contents ...[]byte) (list []v1.Descriptor) {
	for _, c := range contents {
		list = append(list, clientAs(t, url, "alice").PushBlob("shop/app", registrytest.NewBlob(mediaType, c)))
	}
	return list
}

// putManifest pushes a manifest to shop/app, by digest if tag is "".
func putManifest(t testing.TB, url, tag, mediaType string, content []byte) v1.Descriptor {
	if tag == "" {
		tag = digestOf(content)
	}
	as(t, "alice").Expect(http.StatusCreated, "PUT", url+"/v2/shop/app/manifests/"+tag, content, "Content-Type", mediaType)
	return v1.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(content), Size: int64(len(content))}
}

// putScannable pushes an image that needs a scan as shop/app:v1.
func putScannable(t testing.TB, url string) v1.Descriptor {
	config := putBlobs(t, url, v1.MediaTypeImageConfig, []byte(`{"os":"linux"}`))[0]
	return putManifest(t, url, "v1", v1.MediaTypeImageManifest, imagestest.Image(t, config, nil, putBlobs(t, url, v1.MediaTypeImageLayer, []byte("layer"))...))
}

func signImage(t testing.TB, url string, signer *signaturetest.Signer, image v1.Descriptor) v1.Descriptor {
	const bundle = string(signaturetest.Bundle)
	content := imagestest.Image(t, putBlobs(t, url, v1.MediaTypeEmptyJSON, []byte("{}"))[0], func(m *v1.Manifest) { m.Subject, m.ArtifactType = &image, bundle },
		putBlobs(t, url, bundle, signer.Bundle(image))...)
	return putManifest(t, url, "", v1.MediaTypeImageManifest, content)
}

func TestPullRuleAppliesToClients(t *testing.T) {
	t.Parallel()
	c, signer := ellipticstest.Start(t, 1), signaturetest.NewSigner(t)
	rules := pullRules(t, signer.KeyFile, "shop/**", "enforce")
	r := configFile{elliptics: onCluster(c), audit: true, more: rules}.start(t)
	other := configFile{elliptics: onCluster(c), more: rules}.start(t)
	image := v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: digest.Digest(pushImage(t, r.url, "alice", "shop/app", "v1"))}
	status := func(user, method, path string, header ...string) int {
		return as(t, user).Do(method, r.url+"/v2/shop/app/"+path, nil, header...).StatusCode
	}
	for _, path := range []string{"manifests/v1", "manifests/" + string(image.Digest)} {
		for user, want := range map[string][2]int{"bob": {403, 403}, "alice": {404, 403}, "signer": {200, 200}, "scanner": {200, 200}} {
			require.Equal(t, want, [2]int{status(user, "HEAD", path), status(user, "GET", path)}, "%s, %s", user, path)
		}
		for actions, want := range map[string]int{"pull": 403, "pull,push": 200} {
			require.Equal(t, want, status("", "HEAD", path, "Authorization", "Bearer "+tokenFor(t, r.url, "alice", "repository:shop/app:"+actions)), actions)
		}
	}
	require.Equal(t, 403, status("bob", "GET", "manifests/v1", "If-None-Match", `"`+string(image.Digest)+`"`))
	require.Equal(t, 403, status("bob", "GET", "manifests/v1", images.FollowerHeader, "1", "User-Agent", "cosign/v3"))
	require.Equal(t, 403, status("", "HEAD", "manifests/v1", "Authorization", "Bearer "+tokenFor(t, r.url, "bob", "repository:shop/app:pull,push")))
	require.Equal(t, 200, status("bob", "GET", "blobs/"+digestOf([]byte("shop/app"))))
	require.Equal(t, 200, status("bob", "GET", "tags/list"))

	chart := putManifest(t, r.url, "chart", v1.MediaTypeImageManifest, imagestest.Image(t, putBlobs(t, r.url, "application/vnd.cncf.helm.config.v1+json", []byte("{}"))[0], nil))
	for user, want := range map[string]int{"alice": 200, "bob": 403, "signer": 200} {
		require.Equal(t, want, status(user, "GET", "manifests/"+string(chart.Digest)), "helm push by %s", user)
	}
	require.Equal(t, 403, status("alice", "GET", "manifests/chart"))

	const reason = `the pull rule \"production\" refuses this image: it is not signed by release`
	resp := as(t, "bob").Do("GET", r.url+"/v2/shop/app/manifests/v1", nil)
	require.Contains(t, resp.Text(), `"code":"DENIED","message":"`+reason)
	require.Empty(t, resp.Header.Get("Docker-Content-Digest"))
	requireSoon(t, func() bool { b, _ := os.ReadFile(r.audit); return strings.Contains(string(b), reason) }, "the audit log has the refusal")

	signature := signImage(t, other.url, signer, image)
	require.Equal(t, 200, status("bob", "GET", "manifests/v1"), "after another registry has stored a signature")
	require.Equal(t, 200, status("bob", "GET", "manifests/"+string(signature.Digest)))
	as(t, "alice").Expect(http.StatusAccepted, "DELETE", other.url+"/v2/shop/app/manifests/"+string(signature.Digest), nil)
	require.Equal(t, 403, status("bob", "GET", "manifests/v1"), "after another registry has deleted it")

	// The file of a key can change without a change to the configuration.
	successor := signaturetest.NewSigner(t)
	signImage(t, r.url, successor, image)
	require.Equal(t, 403, status("bob", "GET", "manifests/v1"))
	require.NoError(t, os.Rename(successor.KeyFile, signer.KeyFile))
	require.NoError(t, r.Reload())
	require.Equal(t, 200, status("bob", "GET", "manifests/v1"))
	body := as(t, "bob").Do("GET", r.url+"/ui/repository/shop/app", nil, "Accept", "application/json").Text()
	require.Contains(t, body, `"verified": true`)
	filetest.Write(t, signer.KeyFile, "damaged")
	require.Error(t, r.Reload())
	require.Equal(t, 200, status("bob", "GET", "manifests/v1"), "a failed reload keeps the keys")
}

func TestPushersHeadPassesWhileTheVerdictIsOpen(t *testing.T) {
	t.Parallel()
	rules := strings.Replace(pullRules(t, signaturetest.NewSigner(t).KeyFile, "shop/**", "enforce"), "signers: [release]", "severity: high, grace: 0", 1)
	r := configFile{elliptics: oneGroup(t), more: rules}.start(t)
	putScannable(t, r.url)
	url := r.url + "/v2/shop/app/manifests/v1"
	as(t, "alice").Expect(http.StatusOK, "HEAD", url, nil)
	as(t, "alice").Expect(http.StatusServiceUnavailable, "GET", url, nil)
	anonymous(t).Expect(http.StatusServiceUnavailable, "HEAD", url, nil, "Authorization", "Bearer "+tokenFor(t, r.url, "alice", "repository:shop/app:pull"))
}

// Clients such as containerd, oras, and the command scan log in only when they are challenged.
func TestRefusalInAPublicRepositoryChallengesTheClient(t *testing.T) {
	t.Parallel()
	rules := strings.Replace(pullRules(t, signaturetest.NewSigner(t).KeyFile, "shop/**", "enforce"), "pull: [bob]", "pull: [anonymous]", 1)
	r := configFile{elliptics: oneGroup(t), more: rules}.start(t)
	pushImage(t, r.url, "alice", "shop/app", "v1")
	url := r.url + "/v2/shop/app/manifests/v1"
	resp := anonymous(t).Expect(http.StatusUnauthorized, "GET", url, nil)
	require.Contains(t, resp.Header.Get("Www-Authenticate"), `scope="repository:shop/app:pull"`)
	require.Contains(t, resp.Text(), "only to exempt clients: it is not signed by release")
	for user, want := range map[string]int{"": 403, "bob": 403, "signer": 200, "scanner": 200} {
		resp = anonymous(t).Do("GET", url, nil, "Authorization", "Bearer "+tokenFor(t, r.url, user, "repository:shop/app:pull"))
		require.Equal(t, want, resp.StatusCode, "user %q", user)
	}
}

func TestRefusalChallengesTheClientToUseATokenServer(t *testing.T) {
	t.Parallel()
	_, cert, _ := newCertificate(t, t.TempDir(), "issuer")
	r := configFile{elliptics: oneGroup(t), more: fmt.Sprintf(`
auth: {token: {realm: "http://127.0.0.1:1/token", service: s, issuer: i, rootcertbundle: %q}}
signatures: [{name: release, file: %s}]
policy:
  access: [{name: all, repositories: ["**"], push: [anonymous]}]
  pull: [{name: production, repositories: ["**"], signers: [release], mode: enforce}]
`, cert, signaturetest.NewSigner(t).KeyFile)}.start(t)
	pushImage(t, r.url, "", "shop/app", "v1")
	resp := anonymous(t).Expect(http.StatusUnauthorized, "GET", r.url+"/v2/shop/app/manifests/v1", nil)
	require.Contains(t, resp.Header.Get("Www-Authenticate"), `realm="http://127.0.0.1:1/token",service="s",scope="repository:shop/app:pull"`)
	require.Contains(t, resp.Text(), "does not accept this image: it is not signed", "the rule exempts nobody")
}

func TestReportedImagesAppearOnThePageAndInTheMetric(t *testing.T) {
	t.Parallel()
	r := configFile{
		metrics: true, elliptics: oneGroup(t),
		more: pullRules(t, signaturetest.NewSigner(t).KeyFile, "shop/**", "report"),
	}.start(t)
	pushImage(t, r.url, "alice", "shop/app", "v1")
	as(t, "bob").Expect(http.StatusOK, "GET", r.url+"/v2/shop/app/manifests/v1", nil)
	listed := func(user string) (statuses []string) {
		var page struct {
			Images []struct{ Violations []struct{ Status string } }
		}
		as(t, user).GetJSON(r.url+"/ui/refusals", &page)
		for _, image := range page.Images {
			statuses = append(statuses, image.Violations[0].Status)
		}
		return statuses
	}
	require.Equal(t, []string{"reported"}, listed("bob"))
	require.Empty(t, listed("eve"), "eve may not pull")
	require.Empty(t, listed(""))
	for path, want := range map[string]string{
		"/ui/refusals": ">would be refused<", "/ui/repository/shop/app": ">would be refused<",
		"/ui/image/shop/app:v1": "<b>Would be refused</b> under the rule “production”: it is not signed by release.",
	} {
		b := as(t, "bob").Do("GET", r.url+path, nil, "Accept", "text/html").Content
		require.Contains(t, string(b), want)
	}
	r.awaitMetric(`elliptics_registry_pull_rule_images{rule="production",status="reported"} 1`)

	r.reloadWith("mode: report", "mode: enforce")
	require.Equal(t, []string{"refused"}, listed("bob"))
}

func TestRefusedPullIsListedAndCounted(t *testing.T) {
	t.Parallel()
	r := configFile{
		metrics: true, elliptics: oneGroup(t),
		more: pullRules(t, signaturetest.NewSigner(t).KeyFile, "shop/**", "enforce"),
	}.start(t)
	pushImage(t, r.url, "alice", "shop/app", "v1")
	as(t, "bob").Expect(http.StatusForbidden, "GET", r.url+"/v2/shop/app/manifests/v1", nil)
	page := as(t, "bob").Do("GET", r.url+"/ui/refusals", nil, "Accept", "application/json").Text()
	require.Contains(t, page, `"status": "refused"`)
	r.awaitMetric(`elliptics_registry_pull_rule_images{rule="production",status="refused"} 1`)
}

func TestPullRuleOnlyReportsInMirroredRepositories(t *testing.T) {
	t.Parallel()
	upstream := configFile{elliptics: oneGroup(t)}.start(t)
	pushImage(t, upstream.url, "", "library/app", "1")
	rules := pullRules(t, signaturetest.NewSigner(t).KeyFile, "**", "enforce")
	r := configFile{elliptics: oneGroup(t), more: rules + mirrorOf(upstream.url, "")}.start(t)
	pushImage(t, r.url, "alice", "shop/app", "1")
	for path, want := range map[string]int{"docker.io/library/app/manifests/1": 200, "library/app/manifests/1?ns=docker.io": 200, "shop/app/manifests/1": 403} {
		as(t, "bob").Expect(want, "GET", r.url+"/v2/"+path, nil)
	}
	resp := as(t, "bob").Do("GET", r.url+"/v2/shop/app/manifests/1?ns=registry.example.org", nil)
	require.NotEqual(t, http.StatusOK, resp.StatusCode, "a namespace does not make a repository mirrored")
}

// BenchmarkPullRule compares pulls of a small signed image from two registries on embedded nodes,
// of which one enforces a signature rule. The pulls alternate, so that other load affects both
// alike. The metric "relative" is the speed with the rule divided by the speed without it.
func BenchmarkPullRule(b *testing.B) {
	for _, kind := range []string{"image", "index"} {
		b.Run(kind, func(b *testing.B) {
			signer, config, layer := signaturetest.NewSigner(b), []byte(`{"os":"linux"}`), random(1<<10)
			var pulls [2]func()
			for i := range pulls {
				rules := pullRules(b, signer.KeyFile, "shop/**", "enforce")
				if i == 0 {
					rules, _, _ = strings.Cut(rules, "\n  pull:\n")
				}
				url := configFile{more: rules}.start(b).url
				content := imagestest.Image(b, putBlobs(b, url, v1.MediaTypeImageConfig, config)[0], nil, putBlobs(b, url, v1.MediaTypeImageLayer, layer)...)
				top := putManifest(b, url, "v1", v1.MediaTypeImageManifest, content)
				paths := []string{"manifests/" + string(top.Digest), "blobs/" + digestOf(config), "blobs/" + digestOf(layer)}
				if kind == "index" {
					top = putManifest(b, url, "v1", v1.MediaTypeImageIndex, imagestest.Index(b, top))
					paths = slices.Insert(paths, 0, "manifests/"+string(top.Digest))
				}
				signImage(b, url, signer, top)
				token := "Bearer " + tokenFor(b, url, "bob", "repository:shop/app:pull")
				send := func(method, path string) {
					anonymous(b).Expect(http.StatusOK, method, url+"/v2/shop/app/"+path, nil, "Authorization", token)
				}
				pulls[i] = func() { // These are the requests of containerd.
					send("HEAD", "manifests/v1")
					for _, path := range paths {
						send("GET", path)
					}
				}
			}
			var took [2][]time.Duration
			for i := 0; b.Loop(); i++ {
				for _, way := range []int{i % 2, 1 - i%2} {
					began := time.Now()
					pulls[way]()
					took[way] = append(took[way], time.Since(began))
				}
			}
			without, with := slices.Sorted(slices.Values(took[0]))[b.N/2], slices.Sorted(slices.Values(took[1]))[b.N/2]
			b.ReportMetric(float64(without.Microseconds()), "µs/without")
			b.ReportMetric(float64(with.Microseconds()), "µs/with")
			b.ReportMetric(float64(without)/float64(with), "relative")
		})
	}
}

func TestUnscannedImageIsAProblem(t *testing.T) {
	t.Parallel()
	for code, key := range map[string]string{"pull-rule-needs-scan": "", "pull-rule-unscanned": ", requirescan: false"} {
		rules := strings.NewReplacer("signers: [release]", "severity: high, grace: 0d"+key, "  pull:\n", "    - {name: operators, admin: [eve]}\n  pull:\n").
			Replace(pullRules(t, signaturetest.NewSigner(t).KeyFile, "shop/**", "enforce"))
		r := configFile{more: rules}.start(t)
		image := "shop/app@" + string(putScannable(t, r.url).Digest)
		r.statusFor("eve").Rehearse(t, code, func(p problem.Problem) {
			require.Contains(t, p.Cause, "1, such as "+image)
			as(t, "scanner").PostJSON(http.StatusOK, r.url+"/ui/scans/"+image, `{"report": {"scanner": "test", "packages": [], "findings": []}}`)
		})
	}
}

func TestToleratedSystemIsAProblem(t *testing.T) {
	t.Parallel()
	rules := strings.NewReplacer("signers: [release]", "severity: high, grace: 0d", "  pull:\n", "    - {name: operators, admin: [eve]}\n  pull:\n").
		Replace(pullRules(t, signaturetest.NewSigner(t).KeyFile, "shop/**", "enforce"))
	r := configFile{more: rules}.start(t)
	image := "shop/app@" + string(putScannable(t, r.url).Digest)
	report := func(status int, support string) {
		body := `{"report": {"scanner": "test", "system": {"name": "fedora 43", "support": "` + support + `"}, "packages": [], "findings": []}}`
		as(t, "scanner").PostJSON(status, r.url+"/ui/scans/"+image, body)
	}
	report(http.StatusBadRequest, "unsuported")
	report(http.StatusOK, "unsupported")
	r.statusFor("eve").Rehearse(t, "pull-rule-unsupported-system", func(p problem.Problem) {
		require.Contains(t, p.Cause, "1, such as "+image)
		report(http.StatusOK, "no_warning") // Another scanner supports the system.
	})
}

// "oras copy" reads each manifest back before it copies the signature.
func TestPusherReadsBackItsOwnManifest(t *testing.T) {
	t.Parallel()
	rules := strings.Replace(pullRules(t, signaturetest.NewSigner(t).KeyFile, "shop/**", "enforce"), "push: [alice,", "push: [alice, eve,", 1)
	r := configFile{more: rules}.start(t)
	image := putScannable(t, r.url)
	status := func(user, reference, accept string) int {
		return as(t, user).Do("GET", r.url+"/v2/shop/app/manifests/"+reference, nil, "Accept", accept).StatusCode
	}
	require.Equal(t, 200, status("alice", string(image.Digest), image.MediaType))
	require.Equal(t, 403, status("alice", string(image.Digest), image.MediaType+", */*"), "a runtime")
	require.Equal(t, 403, status("alice", "v1", image.MediaType))
	require.Equal(t, 403, status("eve", string(image.Digest), image.MediaType), "another pusher")
}
