package main

import (
	"log/slog"
	"os"
	"os/user"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// withAudit runs a command that changes the storage, and writes record to the configured audit
// log. The function run may fill in more fields of the record.
func withAudit(settings *config.Settings, dryRun bool, record *access.Record, run func() error) error {
	if dryRun {
		return run()
	}
	log, err := openAudit(settings)
	if err != nil {
		return err
	}
	err = run()
	record.User = account()
	if err != nil {
		record.Reason = "failed" // omit the error text, which may contain a secret
	}
	log.Write(*record)
	return err
}

// openAudit opens the audit log of the registry. A command cannot write to the registry's
// standard output, so it uses its own standard error if the log goes there.
func openAudit(settings *config.Settings) (*access.Audit, error) {
	if settings.Config.Log.Audit == "stdout" {
		return access.AuditTo(os.Stderr, slog.Default()), nil
	}
	log, err := access.OpenAudit(settings.Config.Log.Audit, slog.Default())
	return log, explainPermission(err)
}

// account returns the system user who runs the command. The parentheses
// distinguish it from users of the registry.
func account() string {
	u, err := user.Current()
	if err != nil {
		return ""
	}
	return "(" + u.Username + ")"
}

// auditRecord returns the record of a command for an image.
func auditRecord(action string, image images.Undelete) *access.Record {
	r := &access.Record{Action: action, Repository: image.Repository, Digest: image.Digest}
	if image.Tag != "" {
		r.Tags = []string{image.Tag}
	}
	return r
}
