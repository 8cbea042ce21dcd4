package local

import (
	"context"
	"log/slog"
	"os"
	"os/user"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
)

// WithAudit calls run, which changes the storage, and then writes record to the configured audit
// log. The function run may fill in more fields of the record. A dry run is not logged.
func WithAudit(settings *config.Settings, dryRun bool, record *access.Record, run func() error) error {
	if dryRun {
		return run()
	}
	log, err := OpenAudit(settings)
	if err != nil {
		return err
	}
	err = run()
	record.User = SystemUser()
	log.Write(record.WithOutcome(err))
	return err
}

// OpenAudit opens the registry's trail and audit log. If that log is configured as "stdout", the
// command writes its audit records to its own standard error, because it cannot write to the
// standard output of the registry's process.
func OpenAudit(settings *config.Settings) (log *access.Audit, err error) {
	if settings.Config.Log.Audit == "stdout" {
		log = access.AuditTo(os.Stderr, slog.Default())
	} else if log, err = access.OpenAudit(settings.Config.Log.Audit, slog.Default()); err != nil {
		return nil, ExplainPermission(err)
	}
	// With --data, the settings lack the server's logins, so the directory decides.
	dir := trail.DirOf(settings)
	if trail.IsKept(settings) || (settings.Config.Log.Keep > 0 && dir.IsRecording()) {
		log = log.WithTrail(trail.NewCommand(dir, slog.Default()))
	}
	return log, nil
}

// SystemUser returns the name of the system user who runs the command, in parentheses, such as
// "(root)". The parentheses distinguish it from the name of a registry user.
func SystemUser() string {
	u, err := user.Current()
	if err != nil {
		return ""
	}
	return "(" + u.Username + ")"
}

// AuditRecord returns the audit record for a command that acts on an image.
func AuditRecord(action string, image images.ImageRef) *access.Record {
	return new(access.ImageRecord(action, image))
}

// ImageAuditor opens the audit log, and returns a function that records an action on an image.
func ImageAuditor(settings *config.Settings) (func(action string, image images.ImageRef, err error), error) {
	log, err := OpenAudit(settings)
	return func(action string, image images.ImageRef, err error) {
		record := AuditRecord(action, image)
		record.User = SystemUser()
		log.Write(record.WithOutcome(err))
	}, err
}

// AuditImport records each tag that the command sets in store, as a push by the system user.
func AuditImport(settings *config.Settings, store *images.Store) error {
	log, err := OpenAudit(settings)
	if err != nil {
		return err
	}
	user := SystemUser()
	store.Watch(func(_ context.Context, c images.Change) {
		if !c.Deleted && len(c.Tags) > 0 {
			log.Write(access.Record{Action: access.Push, User: user, Repository: c.Repository, Digest: c.Digest, Tags: c.Tags})
		}
	})
	return nil
}

// VolumeAuditor returns a function that records a tag from Distribution's volume, as a push by
// Distribution. It writes like a command, because the first import precedes the server's trail.
func VolumeAuditor(settings *config.Settings) (func(repository, tag string, d digest.Digest), error) {
	log, err := OpenAudit(settings)
	return func(repository, tag string, d digest.Digest) {
		log.Write(access.Record{Action: access.Push, User: images.ByDistribution, Repository: repository, Digest: d, Tags: []string{tag}})
	}, err
}
