package observe

import (
	"errors"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSummaryPrintsFailures(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		x    Exchange
		want string
	}{
		{Exchange{Status: 200}, ""},
		{Exchange{Status: 401, Err: errors.New("authentication is required")}, ""},
		{Exchange{Status: 404, Err: errors.New("unknown blob")}, ""},
		{Exchange{Status: 499, Err: errors.New("context canceled")}, ""},
		{Exchange{Status: 401, Refused: "wrong password"}, "refused /v2/token  401 from 192.0.2.1: wrong password"},
		{Exchange{Status: 403, Repository: "shop", Err: errors.New("quota\x1b[2J\nexceeded")}, "refused shop  403 from 192.0.2.1: quota?[2J?exceeded"},
		{Exchange{Status: 503, Repository: "shop", Err: errors.New("no quorum")}, "failed shop  503 from 192.0.2.1: no quorum"},
		{Exchange{Status: 200, Repository: "shop", Broken: true, Err: errors.New("damaged")}, "failed shop  200 from 192.0.2.1: damaged"},
	} {
		var out strings.Builder
		terminal := NewTerminal(&out)
		terminal.now = func() time.Time { return time.Time{} }
		c.x.Request = httptest.NewRequest("GET", "/v2/token?secret=s3cr3t", nil)
		c.x.Client = "192.0.2.1"
		terminal.Ended(&c.x)
		terminal.Ended(&c.x) // A repetition is not printed.
		require.Equal(t, c.want, strings.TrimSpace(strings.TrimPrefix(out.String(), "00:00:00")))
	}
}
