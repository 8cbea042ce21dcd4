//go:build e2e

package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access/oidctest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// A person signs in with a real provider and a real browser, and pulls with the password that the
// page shows; a job pushes with the provider's token.
func TestExampleKeycloak(t *testing.T) {
	t.Parallel()
	port, keycloak := freePort(t), freePort(t)
	site, issuer := "https://127.0.0.1:"+port, "http://localhost:"+keycloak+"/"
	background(t, keycloak, "provider", "127.0.0.1:"+keycloak, issuer, site+"/login/callback/company")
	e := newExample(t, "addr: :443", "addr: 127.0.0.1:"+port, "https://registry.example.com", site, "https://keycloak.example.com/realms/acme", issuer)
	e.serve(t, "keycloak/config.yml")

	job := jobToken(t, issuer)
	image := imageTar(t)
	reference := "docker://127.0.0.1:" + port + "/team/image:1"
	must(t, nil, "skopeo", "copy", "--dest-tls-verify=false", "--dest-creds", "job:"+job, "docker-archive:"+image, reference)

	password := strings.TrimSpace(must(t, nil, "browser", site+"/login",
		"click=.button", "type=#username=ann", "type=#password=anns-secret", "click=button", "text=#token"))
	require.Regexp(t, `^ellreg_[A-Z2-7]{33}$`, password)
	must(t, nil, "skopeo", "inspect", "--tls-verify=false", "--creds", "ann:"+password, reference)
	_, err := command(t, nil, "skopeo", "copy", "--dest-tls-verify=false", "--dest-creds", "ann:"+password, "docker-archive:"+image, reference)
	require.Error(t, err, "she may pull, as the group company:/staff, and not push")
	_, err = command(t, nil, "skopeo", "inspect", "--tls-verify=false", "--creds", "ann:anns-secret", reference)
	require.Error(t, err, "the registry never sees the password of the provider")
}

// jobToken gets the token of a service account.
func jobToken(t *testing.T, issuer string) string {
	form := []byte("grant_type=client_credentials&scope=openid")
	ci := registrytest.New(t, "").As("ci", "builds-secret")
	body := ci.Expect(http.StatusOK, http.MethodPost, issuer+"oauth/token", form, "Content-Type", "application/x-www-form-urlencoded").Content
	var answer struct {
		Token string `json:"access_token"`
	}
	require.NoError(t, json.Unmarshal(body, &answer))
	return answer.Token
}

// The workflow's steps push an image, with a local server standing in for GitHub.
func TestExampleGitHubActions(t *testing.T) {
	t.Parallel()
	github := oidctest.Start(t, "https://token.actions.githubusercontent.com")
	authorities := filepath.Join(t.TempDir(), "ca.pem")
	require.NoError(t, os.WriteFile(authorities, github.PEM, 0o600))
	port := freePort(t)
	host := "127.0.0.1:" + port
	e := newExample(t, "addr: :443", "addr: "+host, "registry.example.com", host)
	config := e.file(t, "github-actions/config.yml")
	env := []string{"HTTPS_PROXY=" + tunnel(t, github), "SSL_CERT_FILE=" + authorities}
	startWith(t, env, registryLine, "serve", "--config", config)

	// Simulate the token endpoint that GitHub provides to a job.
	repository := "acme/shop"
	tokens := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "bearer of the job" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		token := github.Token(oidctest.GitHub(r.URL.Query().Get("audience"), repository, 1234567, time.Now()))
		_ = json.NewEncoder(w).Encode(map[string]string{"value": token})
	}))
	t.Cleanup(tokens.Close)

	text, err := os.ReadFile(e.file(t, "github-actions/publish.yml"))
	require.NoError(t, err)
	var workflow struct {
		Env  map[string]string
		Jobs map[string]struct{ Steps []struct{ Name, Run string } }
	}
	require.NoError(t, yaml.Unmarshal(text, &workflow))
	checkout := t.TempDir()
	filetest.Write(t, filepath.Join(checkout, "Dockerfile"), "FROM scratch\nCOPY Dockerfile /\n")
	job := append(startDocker(t), "DOCKER_BUILDKIT=0", "GITHUB_SHA=0123abc", "GITHUB_REPOSITORY=acme/shop", "CURL_CA_BUNDLE="+filepath.Join(e.dir, "cert.pem"),
		"ACTIONS_ID_TOKEN_REQUEST_URL="+tokens.URL+"/?api-version=2.0", "ACTIONS_ID_TOKEN_REQUEST_TOKEN=of the job")
	for name, value := range workflow.Env {
		job = append(job, name+"="+value)
	}
	publish := func() (err error) {
		ran := 0
		for _, step := range workflow.Jobs["publish"].Steps {
			if step.Run != "" && err == nil {
				ran++
				_, err = command(t, job, "bash", "-eo", "pipefail", "-c", "cd "+checkout+"\n"+step.Run)
			}
		}
		require.NotZero(t, ran)
		return err
	}
	require.NoError(t, publish())
	must(t, nil, "skopeo", "inspect", "--tls-verify=false", "--creds", "alice:s3cr3t", "docker://"+host+"/shop/app:0123abc")

	repository = "acme/other"
	require.ErrorContains(t, publish(), "denied", "the rules name acme/shop")
}

// tunnel starts an HTTPS proxy that connects every requested address to the test's OIDC issuer.
func tunnel(t *testing.T, to *oidctest.Issuer) string {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		server, err := to.Dial(r.Context(), "tcp", r.Host)
		if r.Method != http.MethodConnect || err != nil {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		client, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			server.Close()
			return
		}
		fmt.Fprint(client, "HTTP/1.1 200 OK\r\n\r\n")
		pass := func(to, from net.Conn) {
			_, _ = io.Copy(to, from)
			to.Close()
		}
		go pass(server, client)
		go pass(client, server)
	}))
	t.Cleanup(proxy.Close)
	return proxy.URL
}
