package server

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"
)

// accessLog writes a line for each request. It omits the query string, because the query string of
// an upload URL contains a token. The only query parameter that it logs is ns, which names an
// image's upstream registry.
type accessLog struct{ log *slog.Logger }

func (accessLog) begun(*exchange) {}

func (l accessLog) ended(x *exchange) {
	if isProbe(x.route) && x.status < 400 {
		return // Successful probes are too frequent to log.
	}
	attrs := []slog.Attr{
		slog.String("id", x.id), slog.String("client", x.client), slog.String("user", x.user),
		slog.String("method", x.request.Method), slog.String("path", x.request.URL.EscapedPath()), slog.String("protocol", x.request.Proto),
		slog.Int("status", x.status), slog.Int64("in", x.in), slog.Int64("out", x.out),
		slog.Float64("seconds", float64(x.took.Round(10*time.Microsecond).Microseconds())/1e6), slog.String("agent", x.request.UserAgent()),
	}
	if strings.Contains(x.request.URL.RawQuery, "ns=") {
		if ns := x.request.URL.Query().Get("ns"); ns != "" {
			attrs = append(attrs, slog.String("ns", ns))
		}
	}
	if x.digest != "" && x.status < 400 {
		attrs = append(attrs, slog.String("digest", x.digest))
	}
	if x.refused != "" && x.status >= 400 {
		// Truncate the reason, because it can quote the claims of a token that the client has sent.
		attrs = append(attrs, slog.String("reason", fmt.Sprintf("%.500s", x.refused)))
	} else if x.cut {
		attrs = append(attrs, slog.String("reason", "the request ended before its body was complete: the client gave up, or a proxy has a time limit"))
	}
	if x.aborted {
		attrs = append(attrs, slog.Bool("aborted", true))
	}
	l.log.LogAttrs(context.Background(), slog.LevelInfo, "request", attrs...)
}
