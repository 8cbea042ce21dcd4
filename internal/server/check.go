package server

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster/peers"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/boot"
	"github.com/elliptics-registry/elliptics-registry/internal/server/certs"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/registry"
	"github.com/elliptics-registry/elliptics-registry/internal/server/status"
	"github.com/elliptics-registry/elliptics-registry/internal/server/traffic"
)

// Check validates the settings without starting a registry. It opens no port and changes nothing.
//
// It detects the errors that New would return before opening the storage, except those that depend
// on the data directory. It is stricter than New about the list of cluster machines and the
// signatures section: New only logs mistakes in them, but Check returns an error.
func Check(s *config.Settings) error {
	if err := s.CheckUpstreams(); err != nil {
		return err
	}
	if _, err := registry.NewParts(s, slog.New(slog.DiscardHandler)); err != nil {
		return err
	}
	if _, mistakes, _ := options.TrustStore(s.Config); len(mistakes) > 0 {
		return s.InFile(mistakes[0])
	}
	if err := s.Storage.CheckLogFile(); err != nil {
		return s.InFile(err)
	}
	if p := s.Storage; len(p.Cluster) > 0 && p.Secret != "" {
		if err := cluster.Check(p.Cluster, p.Secret); err != nil {
			return s.InFile(err)
		}
		if err := checkMachines(p.Cluster); err != nil {
			return s.InFile(fmt.Errorf("storage.elliptics.cluster: %w", err))
		}
		if _, port, err := net.SplitHostPort(p.ClusterListen); err == nil {
			if _, err := net.LookupPort("tcp", port); err != nil {
				return s.InFile(fmt.Errorf("storage.elliptics.clusterlisten: %q is not a port; use a number up to 65535", port))
			}
		}
	}
	if err := exposure.CheckAddress(s, s.Config.HTTP.Net, s.Config.HTTP.Addr); err != nil {
		return s.InFile(fmt.Errorf("http.addr: %w", err))
	}
	return observe.CheckTracing()
}

// CheckMarker returns the error with which the marker in the data directory would refuse a start.
// It changes nothing there.
func CheckMarker(s *config.Settings) error {
	marker, err := exposure.ReadFile(s, traffic.ReadHabits(s).HadSection)
	if err != nil {
		return err
	}
	return marker.Check(s)
}

// checkMachines returns an error if the configured list of cluster machines has an entry with port
// 0, or a duplicate entry. Either mistake makes the cluster smaller than its operator believes.
// Unlike the errors of cluster.Check, these mistakes do not prevent the registry from starting.
func checkMachines(machines []string) error {
	seen := make(map[string]bool)
	for _, machine := range machines {
		machine = strings.TrimSpace(machine)
		host, port, err := net.SplitHostPort(machine)
		if err != nil {
			host, port = strings.Trim(machine, "[]"), cluster.DefaultPort
		}
		if strings.TrimLeft(port, "0") == "" {
			return fmt.Errorf("%q has no usable port; omit it to use port %s", machine, cluster.DefaultPort)
		}
		address := net.JoinHostPort(strings.ToLower(strings.TrimSuffix(host, ".")), port)
		if seen[address] {
			return fmt.Errorf("%q is listed twice; list each machine once", machine)
		}
		seen[address] = true
	}
	return nil
}

// Warnings returns the warnings that a starting registry would log about the files that the
// configuration names. Examples are ignored htpasswd lines and an expired certificate. It adds the
// warnings about status.notices.
func Warnings(s *config.Settings) []string {
	var w warnings
	log := slog.New(&w)
	_, _ = registry.NewParts(s, log) // Only the warnings matter here; the function Check reports errors.
	_, _ = certs.LoadTLS(s.Config, new(tls.Config), log)
	if s.Storage.Secret != "" {
		if keys, err := peers.ReadSecrets(s.Storage.Secret); err == nil && keys.Warning() != "" {
			log.Warn(keys.Warning())
		}
	}
	if message := boot.ForeignImages(s.Storage.Embedded, config.DistributionRoot); message != "" {
		log.Warn(message)
	}
	return append(w.messages, status.NoticeWarnings(s.Config)...)
}

// warnings is a slog.Handler that collects messages.
type warnings struct{ messages []string }

func (*warnings) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelWarn }

func (w *warnings) Handle(_ context.Context, r slog.Record) error {
	w.messages = append(w.messages, r.Message)
	return nil
}

func (w *warnings) WithAttrs([]slog.Attr) slog.Handler { return w }
func (w *warnings) WithGroup(string) slog.Handler      { return w }
