package serverlog

import (
	"bytes"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAPanicIsAnErrorWithItsStack(t *testing.T) {
	for _, usesHTTP2 := range []bool{false, true} {
		logged := make(lines, 1)
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("broken") }))
		server.Config.ErrorLog = New(slog.New(slog.NewTextHandler(logged, nil)))
		server.EnableHTTP2 = usesHTTP2
		server.StartTLS()
		t.Cleanup(server.Close)
		_, err := server.Client().Get(server.URL) //nolint:bodyclose // There is no response.
		require.Error(t, err)
		select {
		case line := <-logged:
			require.Regexp(t, `level=ERROR .*broken.* stack=.*serverlog_test.go`, string(line))
		case <-time.After(time.Minute):
			require.Fail(t, "the panic was not logged")
		}
	}
}

type lines chan []byte

func (l lines) Write(p []byte) (int, error) {
	l <- bytes.Clone(p)
	return len(p), nil
}
