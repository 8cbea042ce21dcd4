package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
)

// downgrade replaces a running member with a server that announces an unsupported format. The test
// fails if that server gets anything but anonymous probes.
func (s *site) downgrade(name string, format peers.Format) {
	c := s.at(name)
	greeting, h := c.greeting(), c.hello()
	greeting.Format = format
	s.stop(name)
	server := &peers.Server{
		Secrets: c.secrets, Self: func() peers.Greeting { return greeting }, Log: slog.New(slog.DiscardHandler),
		Admit: func(g peers.Greeting) error {
			assert.Zero(s.t, g.Member)
			return nil
		},
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			assert.Equal(s.t, helloPath, r.URL.Path)
			reply(w, h)
		}),
	}
	l, err := s.net.listen("tcp", name)
	require.NoError(s.t, err)
	go func() { _ = server.Serve(l) }()
	s.t.Cleanup(server.Close)
}

// Beside an unsupported version, a member does not restart, and an empty machine does not join.
func TestNoStartBesideUnsupportedVersion(t *testing.T) {
	for _, format := range []peers.Format{1, 2} {
		t.Run(fmt.Sprint("format ", format), func(t *testing.T) {
			simulate(t, 2, func(t *testing.T, s *site) {
				upgraded, old := s.names[0], s.names[1]
				s.form(s.names...)
				s.stop(upgraded)
				s.downgrade(old, format)
				require.EqualError(t, s.start(t.Context(), upgraded, s.names...),
					quote(old)+" runs a version that is too old for a rolling upgrade; stop all machines, and upgrade them together")

				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				require.ErrorIs(t, s.startOn(ctx, s.newDir(), upgraded, s.names), context.DeadlineExceeded)
			})
		})
	}
}

func TestRequestsOfUnsupportedVersionsAreRefused(t *testing.T) {
	simulate(t, 1, func(t *testing.T, s *site) {
		s.form(s.names...)
		for format := range peers.CurrentFormat + 2 {
			client := peers.NewClient(s.at(s.names[0]).secrets, func() peers.Greeting { return peers.Greeting{Format: format} })
			client.Dial = s.net.dialer("caller")
			_, err := callJSON(t.Context(), client, s.names[0], helloPath, nil, &hello{})
			client.Close()
			if format < 4 {
				require.ErrorContains(t, err, "stop all machines, and upgrade them together", "format %d", format)
			} else {
				require.NoError(t, err, "format %d", format)
			}
		}
	})
}
