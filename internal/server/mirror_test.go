package server_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

const index = `{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[]}`

// withPassword starts a password-protected upstream that serves an image for any tag. Like ECR, it
// answers a wrong password with 403.
func withPassword(t *testing.T) (address string, password *atomic.Value) {
	password = new(atomic.Value)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, given, ok := r.BasicAuth()
		switch {
		case !ok:
			w.Header().Set("WWW-Authenticate", `Basic realm="x"`)
			w.WriteHeader(http.StatusUnauthorized)
		case given != password.Load():
			w.WriteHeader(http.StatusForbidden)
		default:
			w.Header().Set("Content-Type", "application/vnd.oci.image.index.v1+json")
			w.Header().Set("Docker-Content-Digest", digestOf([]byte(index)))
			_, _ = fmt.Fprint(w, index)
		}
	}))
	t.Cleanup(s.Close)
	return s.URL, password
}

// The passwords of some registries expire after a few hours. The credential helper is then asked
// for a new password.
func TestExpiringPasswords(t *testing.T) {
	t.Parallel()
	address, password := withPassword(t)
	file := filepath.Join(t.TempDir(), "password")
	set := func(p string) {
		password.Store(p)
		filetest.Write(t, file, p)
	}
	set("s3cr3t-1")
	script := filetest.Script(t, "docker-credential-test", `read host; printf '{"ServerURL":"%s","Username":"u","Secret":"%s"}' "$host" "$(cat `+file+`)"`)
	r := configFile{elliptics: oneGroup(t), more: "proxy: {remoteurl: '" + address + "', private: [app], exec: {command: " + script + ", lifetime: 1ms}}"}.start(t)
	for i, p := range []string{"s3cr3t-1", "s3cr3t-2"} {
		set(p)
		time.Sleep(2 * time.Millisecond)
		anonymous(t).Expect(http.StatusOK, "GET", fmt.Sprintf("%s/v2/app/manifests/v%d", r.url, i), nil)
	}
}

// A password file that is replaced takes effect immediately.
func TestPasswordFiles(t *testing.T) {
	t.Parallel()
	address, password := withPassword(t)
	file := filetest.Temp(t, "password", "")
	r := configFile{elliptics: oneGroup(t), more: "mirror: {registries: [{name: r.example, url: '" + address + "', private: '**', username: u, passwordfile: " + file + "}]}"}.start(t)
	for i, p := range []string{"s3cr3t-1", "s3cr3t-2"} {
		password.Store(p)
		filetest.Write(t, file, p+"\n")
		anonymous(t).Expect(http.StatusOK, "GET", fmt.Sprintf("%s/v2/r.example/app/manifests/v%d", r.url, i), nil)
	}
}

// A hanging credential helper blocks neither pulls of cached images nor a shutdown.
func TestAHelperThatHangs(t *testing.T) {
	t.Parallel()
	address, password := withPassword(t)
	password.Store("s3cr3t")
	c := ellipticstest.Start(t)
	mirror := func(how string) *running {
		return configFile{elliptics: onCluster(c), more: "proxy: {remoteurl: '" + address + "', private: [app], " + how + "}"}.start(t)
	}
	r := mirror("username: u, password: s3cr3t")
	anonymous(t).Expect(http.StatusOK, "GET", r.url+"/v2/app/manifests/v1", nil)
	r.stop()
	r = mirror("exec: {command: " + filetest.Script(t, "docker-credential-test", "exec sleep 100") + "}")
	impatient := &http.Client{Timeout: 50 * time.Second}
	served := registrytest.New(t, r.url).Via(impatient).Expect(http.StatusOK, "GET", "/v2/app/manifests/v1", nil)
	secrettest.CheckOutput(t, "the response", fmt.Sprint(served.Header, served.Text()))
}

// A mirror refuses to use a storage that contains pushed images, because the mirror would delete
// these images.
func TestAMirrorNeedsItsOwnStorage(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t)
	address, _ := withPassword(t)
	pushed := configFile{elliptics: onCluster(c)}
	r := pushed.start(t)
	anonymous(t).Expect(http.StatusCreated, "PUT", r.url+"/v2/app/manifests/v1", []byte(index), "Content-Type", "application/vnd.oci.image.index.v1+json")
	r.stop()
	mirror := configFile{elliptics: onCluster(c), more: "proxy: {remoteurl: '" + address + "'}"}
	_, err := server.New(t.Context(), mirror.load(t), log)
	require.ErrorIs(t, err, images.ErrOrigin)
	require.ErrorContains(t, err, "the storage has images that were pushed, such as app: a mirror needs its own data directory or namespace")
	mirror.elliptics += "\nnamespace: mirror"
	mirror.start(t).stop()
}
