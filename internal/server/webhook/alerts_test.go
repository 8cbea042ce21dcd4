package webhook

import (
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

func TestAlertsAndEventsHaveTheirOwnEndpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		received := make(map[string][]string)
		status := http.StatusOK
		var c config.Config
		c.Notifications.Endpoints = []config.Endpoint{
			{Name: "chat", URL: "http://chat.test", Format: "chat", Problems: true},
			{Name: "cloud", URL: "http://cloud.test", Format: "cloudevents", Problems: true},
			{Name: "off", URL: "http://off.test", Format: "chat", Problems: true, Disabled: true},
			{Name: "events", URL: "http://events.test", Format: "chat"},
		}
		n := New(&c, Options{
			Public: &url.URL{Scheme: "https", Host: "registry.test"}, Tasks: task.NewRunner(nil), Log: slog.New(slog.DiscardHandler),
			transport: receiverFunc(func(r *http.Request) (int, error) {
				body, err := io.ReadAll(r.Body)
				received[r.URL.Host] = append(received[r.URL.Host], string(body))
				return status, err
			}),
		})
		defer n.Close()
		n.Notify(nil, api.Event{Action: api.ActionPush, Repository: "app", Tags: []string{"1"}})
		synctest.Wait()
		require.Len(t, received, 1)
		require.Equal(t, []string{"chat", "cloud"}, n.AlertEndpoints())

		a := Alert{Kind: AlertStarted, Time: time.Now(), Code: "storage-full", Severity: problem.Critical, Description: "A disk is full.", Machines: []string{"reg1", "<reg2>"}}
		require.Error(t, n.SendAlert(t.Context(), "events", a))
		require.NoError(t, n.SendAlert(t.Context(), "cloud", a))
		require.Regexp(t, `^\{"specversion":"1.0","id":"[0-9a-f]{32}","source":"https://registry.test","type":"elliptics-registry.problem.started","subject":"storage-full",`+
			`.*"data":\{"code":"storage-full","severity":"critical","description":"A disk is full.","machines":\["reg1",".*"\],`+
			`"command":"elliptics-registry status https://registry.test"\}\}$`, received["cloud.test"][0])
		for _, a.Kind = range []AlertKind{AlertStarted, AlertContinues, AlertEnded} {
			require.NoError(t, n.SendAlert(t.Context(), "chat", a))
		}
		const subject, command = "critical problem `storage-full` on `reg1 and \ufffdreg2\ufffd`", " run `elliptics-registry status https://registry.test`.\"}"
		require.Equal(t, []string{
			`{"text":"New ` + subject + ". A disk is full. For the cause and the remedy," + command,
			`{"text":"The ` + subject + " continues. A disk is full. For the cause and the remedy," + command,
			`{"text":"The ` + subject + " has ended. To confirm that," + command,
		}, received["chat.test"])
		require.Equal(t, 2*chatInterval, time.Since(a.Time))

		status = http.StatusGatewayTimeout
		require.ErrorIs(t, n.SendAlert(t.Context(), "chat", a), ErrUnconfirmed)
	})
}
