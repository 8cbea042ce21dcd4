package route

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// secretMaker is a router with one action, which takes a second, and shows a new secret.
type secretMaker struct {
	*Router
	runs int
	err  error
}

func newSecretMaker() *secretMaker {
	m := &secretMaker{Router: New(Options{
		Viewer: func(r *http.Request) *access.Viewer { return &access.Viewer{Name: r.Header.Get("Cookie")} },
		Render: func(w io.Writer, _ *Request, p *Page) error {
			_, err := io.WriteString(w, p.Title)
			return err
		},
		Logger: slog.New(slog.DiscardHandler),
	})}
	m.Action("/ui/make", Parameters{"name": TextField}, func(r *Request) (*Page, error) {
		m.runs++
		time.Sleep(time.Second)
		if err := r.Context().Err(); err != nil {
			return nil, err
		}
		secret := fmt.Sprint("s3cr3t", m.runs)
		r.Writer.Header().Set("Set-Cookie", secret)
		return &Page{Title: secret, Template: "secret.html"}, m.err
	})
	return m
}

// submit returns the response's body and cookie.
func (m *secretMaker) submit(ctx context.Context, form, cookie string) string {
	r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/ui/make", strings.NewReader(form))
	r.Header.Set("Content-Type", FormType)
	r.Header.Set("Cookie", cookie)
	w := httptest.NewRecorder()
	m.ServeHTTP(w, r)
	return w.Body.String() + "," + w.Header().Get("Set-Cookie")
}

func TestOnlyADoubleClickGetsTheSecretAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSecretMaker()
		abandoned, cancel := context.WithCancel(t.Context())
		go m.submit(abandoned, "_once=1", "a")
		synctest.Wait()
		cancel()
		require.Equal(t, "s3cr3t1,s3cr3t1", m.submit(t.Context(), "_once=1", "a"), "while the first request runs")
		require.Equal(t, "s3cr3t1,s3cr3t1", m.submit(t.Context(), "_once=1", "a"), "while its response is on the way")
		require.Equal(t, "Already submitted,", m.submit(t.Context(), "_once=1", "b"), "in another session")
		time.Sleep(doubleClickTime + time.Second)
		require.Equal(t, "Already submitted,", m.submit(t.Context(), "_once=1", "a"))
		time.Sleep(9 * time.Minute)
		require.Equal(t, "Already submitted,", m.submit(t.Context(), "_once=1", "a"))
		require.Equal(t, 1, m.runs)
		time.Sleep(time.Minute)
		require.Equal(t, "s3cr3t2,s3cr3t2", m.submit(t.Context(), "_once=1", "a"))
	})
}

func TestOtherSubmissionsRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSecretMaker()
		m.err = BadRequest("A failure can be retried.")
		m.submit(t.Context(), "_once=1", "a")
		m.err = nil
		for i, form := range []string{"_once=1", "_once=2", "_once=2&name=edited", "name=script", "name=script"} {
			require.Contains(t, m.submit(t.Context(), form, "a"), fmt.Sprint("s3cr3t", i+2), form)
		}
	})
}

func TestFloodAffectsNoOtherUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newSecretMaker()
		post := httptest.NewRequest(http.MethodPost, "/ui/make", nil)
		post.Header.Set("Content-Type", FormType)
		for i := range maxSubmissions {
			r := &Request{Request: post, Writer: httptest.NewRecorder(), Viewer: new(access.Viewer), Untimed: t.Context(), nonce: fmt.Sprint("flood", i)}
			_, err := m.recent.once(r, func(*Request) (*Page, error) { return new(Page), nil })
			require.NoError(t, err)
		}
		require.Len(t, m.recent.known, maxSubmissionsOfUser)
		m.submit(t.Context(), "_once=1", "a")
		m.submit(t.Context(), "_once=1", "a")
		require.Equal(t, 1, m.runs)
		time.Sleep(submissionLifetime + time.Second)
		synctest.Wait()
		require.Empty(t, m.recent.counts)
	})
}
