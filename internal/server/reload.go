package server

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/sirupsen/logrus"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
	"github.com/elliptics-registry/elliptics-registry/internal/server/systemd"
)

// actionReload is the action of a reload in the audit log.
const actionReload = "reload"

// reloader is a component of the registry that can reload its files, such as the TLS certificate.
type reloader struct {
	name   string
	reload func() error
}

// onReload registers a function that Reload calls to reload one component of the registry. partName
// names the component in messages. If the function fails, it must leave the component unchanged.
// onReload may only be called before Run.
func (s *Server) onReload(partName string, reload func() error) {
	s.reloaders = append(s.reloaders, reloader{partName, reload})
}

// registerReloaders registers the components whose files can change while the registry runs.
func (s *Server) registerReloaders() {
	if s.tls != nil {
		s.onReload("certificate", s.tls.Reload)
	}
	if c := s.storage.Cluster; c != nil {
		s.onReload("the secret of the cluster", c.Reload)
	}
	if s.settings.File != "" {
		s.onReload("log.level, notifications, policy, and signatures", func() error {
			defer s.pages.RulesChanged()
			return reloadConfiguration(s.settings, s.setRules, s.log)
		})
	}
}

// Reload reloads the registry's files, such as the configuration and the TLS certificate, while the
// registry keeps serving. SIGHUP triggers it. If the files of one component cannot be loaded, that
// component keeps its previous settings. Failures are logged and returned.
func (s *Server) Reload() error {
	s.reloading.Lock()
	defer s.reloading.Unlock()
	s.logWarning(systemd.Reloading())
	oldRules, oldTrust := s.registry.Images.Rules(), s.registry.PullRules.Trust()
	var errs []error
	failed := make(map[string]error)
	done := make([]string, 0, len(s.reloaders))
	for _, r := range s.reloaders {
		if err := r.reload(); err != nil {
			failure.Uncounted(s.log).Error("reload failed: this part is unchanged", "part", r.name, "error", err.Error())
			errs = append(errs, fmt.Errorf("reload: %s: %w", r.name, err))
			failed[r.name] = err
			continue
		}
		done = append(done, r.name)
	}
	s.monitor.SetReloadErrors(failed)
	if len(done) > 0 {
		s.log.Info("reloaded", "parts", done)
	}
	err := errors.Join(errs...)
	record := access.Record{Action: actionReload, Changes: s.changesSince(oldRules, oldTrust)}
	if err != nil {
		record.Reason = err.Error()
	}
	s.registry.Audit.Write(record)
	s.logWarning(systemd.Ready(s.status()))
	return err
}

// maxAuditedChanges keeps the record of a reload short enough for log collectors.
const maxAuditedChanges = 200

// changesSince describes how the current rules and trusted keys differ from earlier ones.
func (s *Server) changesSince(rules *policy.Rules, trust *signature.TrustStore) (changes []string) {
	edits := policy.Edits(rules, s.registry.Images.Rules())
	if trust.Digest() != s.registry.PullRules.Trust().Digest() {
		edits[policy.RuleID{Kind: "signatures"}] = "changed"
	}
	for id, how := range edits {
		changes = append(changes, id.String()+" "+how)
	}
	slices.Sort(changes)
	if more := len(changes) - maxAuditedChanges; more > 0 {
		return append(changes[:maxAuditedChanges], fmt.Sprintf("and %d more", more))
	}
	return changes
}

// SetRules applies the policies and the trusted keys of a reloaded configuration.
func (s *Server) setRules(reloaded *config.Settings, log *slog.Logger) error {
	if err := exposure.CheckReload(s.settings, reloaded); err != nil {
		return err
	}
	if err := s.registry.SetRules(reloaded, log); err != nil {
		return err
	}
	s.monitor.Reloaded(reloaded)
	s.traffic.Reloaded(reloaded)
	return nil
}

// reloadConfiguration applies the log level, the webhooks, the policies, and the trusted keys from
// the configuration file, unless the file has errors. It warns about other changed keys, which take
// effect only after a restart.
func reloadConfiguration(running *config.Settings, setRules func(*config.Settings, *slog.Logger) error, log *slog.Logger) error {
	settings, err := running.Reread()
	if err != nil {
		return err
	}
	if keys := running.NeedRestart(settings); len(keys) > 0 {
		log.Warn("these changes take effect only after a restart", "keys", keys)
	}
	level, err := logrus.ParseLevel(settings.Config.Log.Level)
	if err != nil {
		return fmt.Errorf("log.level: %w", err)
	}
	if err := setRules(settings, log); err != nil {
		return err
	}
	logrus.SetLevel(level)
	warn(settings, log)
	return nil
}

// status returns the line that "systemctl status" shows for the running registry.
func (s *Server) status() string { return "serving on " + s.listener.Addr().String() }

// logWarning logs an error that does not affect clients.
func (s *Server) logWarning(err error) {
	if err != nil {
		s.log.Warn(err.Error())
	}
}
