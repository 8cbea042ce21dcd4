package observe

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"
)

const reasonCut = "the request ended before its body was complete: the client gave up, or a proxy has a time limit"

// AccessLog writes a line for each request. It omits the query string, because the query string of
// an upload URL contains a token. The only query parameter that it logs is ns, which names an
// image's upstream registry.
type AccessLog struct{ Log *slog.Logger }

func (AccessLog) Begun(*Exchange) {}

func (l AccessLog) Ended(x *Exchange) {
	if IsProbe(x.Route) && x.Status < 400 {
		return // Successful probes are too frequent to log.
	}
	attrs := []slog.Attr{
		slog.String("id", x.ID), slog.String("client", x.Client), slog.String("user", x.User),
		slog.String("method", x.Request.Method), slog.String("path", withoutCode(x.Request.URL.EscapedPath())), slog.String("protocol", x.Request.Proto),
		slog.Int("status", x.Status), slog.Int64("in", x.In), slog.Int64("out", x.Out),
		slog.Float64("seconds", float64(x.Took.Round(10*time.Microsecond).Microseconds())/1e6), slog.String("agent", x.Request.UserAgent()),
	}
	if x.Token != "" {
		attrs = append(attrs, slog.String("token", x.Token))
	}
	if strings.Contains(x.Request.URL.RawQuery, "ns=") {
		if ns := x.Request.URL.Query().Get("ns"); ns != "" {
			attrs = append(attrs, slog.String("ns", ns))
		}
	}
	if x.Digest != "" && x.Status < 400 {
		attrs = append(attrs, slog.String("digest", x.Digest))
	}
	if x.Refused != "" && x.Status >= 400 {
		// Truncate the reason, because it can quote the claims of a token that the client has sent.
		attrs = append(attrs, slog.String("reason", fmt.Sprintf("%.500s", x.Refused)))
	} else if x.Cut {
		attrs = append(attrs, slog.String("reason", reasonCut))
	}
	if x.Aborted {
		attrs = append(attrs, slog.Bool("aborted", true))
	}
	l.Log.LogAttrs(context.Background(), slog.LevelInfo, "request", attrs...)
}
