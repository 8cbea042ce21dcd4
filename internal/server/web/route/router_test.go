package route

import (
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

func TestHeldRequestDoesNotOutliveItsLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var isRemoved atomic.Bool
		router := New(Options{Viewer: func(*http.Request) *access.Viewer {
			if isRemoved.Load() {
				return &access.Viewer{}
			}
			return &access.Viewer{Name: "sam"}
		}})
		var actors []string
		router.Action("/ui/change", nil, func(r *Request) (*Page, error) {
			actors = append(actors, r.Viewer.Name)
			return &Page{Template: JSONOnly}, nil
		})
		post := func(beforeLastByte func()) {
			body, client := io.Pipe()
			go func() {
				client.Write([]byte("{"))
				beforeLastByte()
				client.Write([]byte("}"))
				client.Close()
			}()
			request := httptest.NewRequest(http.MethodPost, "/ui/change", body)
			request.Header.Set("Content-Type", "application/json")
			router.ServeHTTP(httptest.NewRecorder(), request)
		}

		post(func() { time.Sleep(10 * time.Second) })
		post(func() {
			isRemoved.Store(true)
			time.Sleep(10 * time.Second)
		})
		require.Equal(t, []string{"sam", ""}, actors)
	})
}
