package main

import (
	"log/slog"
	"os"
	"os/user"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

// withAudit calls run, which changes the storage, and then writes record to the configured audit
// log. The function run may fill in more fields of the record. A dry run is not logged.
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
	log.Write(record.WithOutcome(err))
	return err
}

// openAudit opens the audit log of the registry. If the audit log is configured as "stdout", the
// command writes its audit records to its own standard error, because it cannot write to the
// standard output of the registry's process.
func openAudit(settings *config.Settings) (*access.Audit, error) {
	if settings.Config.Log.Audit == "stdout" {
		return access.AuditTo(os.Stderr, slog.Default()), nil
	}
	log, err := access.OpenAudit(settings.Config.Log.Audit, slog.Default())
	return log, explainPermission(err)
}

// account returns the name of the system user who runs the command, in parentheses, such as
// "(root)". The parentheses distinguish it from the name of a registry user.
func account() string {
	u, err := user.Current()
	if err != nil {
		return ""
	}
	return "(" + u.Username + ")"
}

// auditRecord returns the audit record for a command that acts on an image.
func auditRecord(action string, image images.ImageRef) *access.Record {
	return new(access.ImageRecord(action, image))
}

// imageAuditor opens the audit log, and returns a function that records an action on an image.
func imageAuditor(settings *config.Settings) (func(action string, image images.ImageRef, err error), error) {
	log, err := openAudit(settings)
	return func(action string, image images.ImageRef, err error) {
		record := auditRecord(action, image)
		record.User = account()
		log.Write(record.WithOutcome(err))
	}, err
}
