//go:build e2e

package kubernetes

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const manifestType = "application/vnd.oci.image.manifest.v1+json"

// Without keep-alive, the Service chooses a pod for each request, and net/http never retries one.
var httpClient = &http.Client{
	Timeout:   30 * time.Second,
	Transport: &http.Transport{DisableKeepAlives: true, DialContext: (&net.Dialer{Timeout: 2 * time.Second}).DialContext},
}

// client uses one repository with one user's password.
type client struct{ user, password, repository string }

type statusError struct {
	status int
	text   string
}

func (e *statusError) Error() string { return fmt.Sprintf("%s: status %d", e.text, e.status) }

// session is a client that has logged in.
type session struct{ api registrytest.Client }

func (c client) login() (session, error) {
	anonymous := registrytest.New(nil, "http://"+registryHost).Via(httpClient).With("Accept", manifestType)
	r, err := session{anonymous.As(c.user, c.password)}.do(http.MethodGet, "/v2/token?scope=repository:"+c.repository+":pull,push,delete", nil)
	if err != nil {
		return session{}, err
	}
	var answer struct{ Token string }
	err = json.Unmarshal(r.Content, &answer)
	return session{anonymous.With("Authorization", "Bearer "+answer.Token)}, err
}

// do logs in, and sends one request.
func (c client) do(method, path string) error {
	s, err := c.login()
	if err == nil {
		_, err = s.do(method, path, nil)
	}
	return err
}

func (s session) do(method, path string, body []byte, header ...string) (registrytest.Response, error) {
	r, err := s.api.Try(method, path, bytes.NewReader(body), header...)
	if err == nil && r.StatusCode >= 300 {
		err = &statusError{r.StatusCode, fmt.Sprintf("%s %s: %.200s", method, r.Request.URL.Path, r.Content)}
	}
	return r, err
}

func digest(b []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(b)) }

// pushed is an image that the registry has acknowledged.
type pushed struct{ tag, manifest, layer string }

// push uploads an image whose only layer is the given tar file.
func (c client) push(tag string, layer []byte) (pushed, error) {
	s, err := c.login()
	if err != nil {
		return pushed{}, err
	}
	image := registrytest.ImageFor(runtime.GOARCH, registrytest.Layer(layer))
	for _, blob := range image.Blobs {
		started, err := s.do(http.MethodPost, "/v2/"+c.repository+"/blobs/uploads/", nil)
		if err != nil {
			return pushed{}, err
		}
		upload, err := started.Location()
		if err != nil {
			return pushed{}, err
		}
		query := upload.Query()
		query.Set("digest", blob.Digest.String())
		if _, err := s.do(http.MethodPut, upload.Path+"?"+query.Encode(), blob.Content, "Content-Type", "application/octet-stream"); err != nil {
			return pushed{}, err
		}
	}
	_, err = s.do(http.MethodPut, "/v2/"+c.repository+"/manifests/"+tag, image.Content, "Content-Type", manifestType)
	return pushed{tag, image.Digest.String(), digest(layer)}, err
}

// pull reads and verifies the manifest and the layer of each image.
func (c client) pull(images ...pushed) error {
	s, err := c.login()
	if err != nil {
		return err
	}
	for _, image := range images {
		for path, want := range map[string]string{"manifests/" + image.tag: image.manifest, "blobs/" + image.layer: image.layer} {
			r, err := s.do(http.MethodGet, "/v2/"+c.repository+"/"+path, nil)
			if err != nil {
				return err
			}
			if digest(r.Content) != want {
				return fmt.Errorf("%s has the digest %s instead of %s", path, digest(r.Content), want)
			}
		}
	}
	return nil
}

// load pushes and pulls during operations, and remembers the acknowledged images.
type load struct {
	*shell
	client client

	mu     sync.Mutex
	images []pushed
}

func (l *load) pushOne() error {
	layer := make([]byte, 64<<10)
	_, _ = rand.Read(layer) // It never fails.
	image, err := l.client.push(rand.Text(), layer)
	if err == nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.images = append(l.images, image)
	}
	return err
}

func (l *load) pullNewest() error {
	l.mu.Lock()
	image := l.images[len(l.images)-1]
	l.mu.Unlock()
	return l.client.pull(image)
}

// outcome is what clients have noticed of an operation.
type outcome struct {
	attempts int
	failures []error
	// longestWait is the longest time from the start of a push or pull until it, or a later one,
	// succeeded.
	longestWait time.Duration
}

// repeat calls attempt until the operation is done and an attempt has succeeded.
func repeat(attempt func() error, done <-chan struct{}) (o outcome) {
	for waiting := time.Now(); ; {
		err := attempt()
		o.attempts++
		o.longestWait = max(o.longestWait, time.Since(waiting))
		if err != nil {
			o.failures = append(o.failures, fmt.Errorf("%s: %w", time.Now().Format(time.TimeOnly), err))
		}
		time.Sleep(250 * time.Millisecond)
		select {
		case <-done:
			if err == nil || time.Since(waiting) > time.Minute {
				return o
			}
		default:
		}
		if err == nil {
			waiting = time.Now()
		}
	}
}

// during runs an operation under load, logs the outcome, and returns the failed pushes and pulls.
func (l *load) during(name string, operation func()) []error {
	l.Helper()
	began, done := time.Now(), make(chan struct{})
	var pushes, pulls outcome
	var clients sync.WaitGroup
	clients.Go(func() { pushes = repeat(l.pushOne, done) })
	clients.Go(func() { pulls = repeat(l.pullNewest, done) })
	func() {
		defer clients.Wait()
		defer close(done)
		operation()
	}()
	failures := append(pushes.failures, pulls.failures...)
	l.Logf("%s: took %.0f s; longest wait %.1f s; %d of %d pushes and pulls failed", name, time.Since(began).Seconds(),
		max(pushes.longestWait, pulls.longestWait).Seconds(), len(failures), pushes.attempts+pulls.attempts)
	return failures
}

// unnoticed runs an operation that must not fail any request.
func (l *load) unnoticed(name string, operation func()) {
	l.Helper()
	if failures := l.during(name, operation); len(failures) > 0 {
		l.Errorf("%s has failed requests:\n%v", name, errors.Join(failures[:min(len(failures), 10)]...))
	}
}

// interrupted runs an operation during which requests may fail, but never with a false 404. No
// acknowledged image may be lost.
func (l *load) interrupted(name string, operation func()) {
	l.Helper()
	for _, err := range l.during(name, operation) {
		if refusal := new(statusError); errors.As(err, &refusal) && refusal.status == http.StatusNotFound && !strings.Contains(refusal.text, "/uploads/") {
			l.Errorf("%s: %v", name, err)
		}
	}
	l.requireAllImages(name)
}

// requireAllImages checks every image that was ever acknowledged.
func (l *load) requireAllImages(after string) {
	l.Helper()
	l.eventually(l.pullNewest)
	require.NoError(l, l.client.pull(l.images...), "after %s", after)
	l.Logf("%s: all %d images are intact", after, len(l.images))
}

// eventually repeats a request until it succeeds.
func (l *load) eventually(request func() error) {
	l.Helper()
	for deadline := time.Now().Add(timeout); ; time.Sleep(500 * time.Millisecond) {
		err := request()
		if err == nil {
			return
		}
		require.True(l, time.Now().Before(deadline), "%v", err)
	}
}

// newLoad creates a robot in a running pod, and pushes the first image.
func newLoad(s *shell, pod string) *load {
	token := s.run("kubectl exec " + pod + " -- elliptics-registry token create --for robot:load --actions pull,push 2>/dev/null")
	l := &load{shell: s, client: client{"robot", token, "app"}}
	l.eventually(l.pushOne)
	return l
}
