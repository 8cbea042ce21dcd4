package access

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/stall"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/jsonescape"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
)

// These actions can appear in a Record, in addition to the actions defined in package policy.
const (
	ActionUndelete    = "undelete"
	ActionPurge       = "purge"
	ActionBlock       = "mirror block"
	ActionUnblock     = "mirror unblock"
	ActionRelease     = "mirror release"
	ActionLogin       = "login"
	ActionTokenCreate = "token create"
	ActionTokenRevoke = "token revoke"
	ActionUserAdd     = "user add"
	ActionUserInvite  = "user invite"
	ActionUserReset   = "user invite --reset"
	ActionUserGroups  = "user set-groups"
	ActionUserPasswd  = "user passwd"
	ActionUserRemove  = "user rm"
	ActionDismiss     = "dismiss"
	ActionUndismiss   = "dismiss --undo"

	ActionTeamCreate       = "team create"
	ActionTeamRemove       = "team rm"
	ActionTeamAdd          = "team add"
	ActionTeamRemoveMember = "team rm-member"

	ActionTeamRetentionSet    = "team retention set"
	ActionTeamRetentionRemove = "team retention rm"

	ActionTeamImmutableAdd    = "team immutable add"
	ActionTeamImmutableRemove = "team immutable rm"
	ActionTeamWebhookAdd      = "team webhook add"
	ActionTeamWebhookRemove   = "team webhook rm"
	ActionTeamWebhookTest     = "team webhook test"
	ActionTeamWebhookLoss     = "team webhook loss"

	ActionExceptionAdd      = "exception add"
	ActionExceptionWithdraw = "exception withdraw"
)

// Record is a line of the audit log. It describes an action that was performed or denied. No field
// may contain a secret. An unknown user name counts as a secret too, because it may be a password
// that was typed into the wrong field.
type Record struct {
	Time   time.Time `json:"time"` // if zero, Audit.Write uses the current time
	Action string    `json:"action"`
	Denied bool      `json:"denied,omitempty"`
	User   string    `json:"user,omitempty"` // omitted for anonymous clients
	// Client is the client's IP address. It is omitted for commands that run on the server.
	Client     string        `json:"client,omitempty"`
	Repository string        `json:"repository,omitempty"`
	Tags       []string      `json:"tags,omitempty"`
	Digest     digest.Digest `json:"digest,omitempty"`
	// Credential identifies the password or token of a login or a denial, or the token that was
	// created or revoked.
	Credential string `json:"credential,omitempty"`
	// Token is the ID of the token with which the client has logged in, or has tried to.
	Token string `json:"token,omitempty"`
	// For is the user that the action affects: the owner of the account that was changed, or of the
	// token that was created or revoked.
	For    string `json:"for,omitempty"`
	Source string `json:"source,omitempty"` // the source registry of a "follow" command, or the branch of "bucket drop"
	From   string `json:"from,omitempty"`   // the repository from which a push was copied
	// Rule is the name of the rule in policy.access that permitted the action.
	Rule    string `json:"rule,omitempty"`
	Reason  string `json:"reason,omitempty"`  // why the action was denied or failed
	Request string `json:"request,omitempty"` // request ID in the access log

	Environment string      `json:"environment,omitempty"` // the environment whose list of running images is changed
	Problem     string      `json:"problem,omitempty"`     // the ID of the problem that is dismissed
	Groups      []string    `json:"groups,omitempty"`      // the groups that an account is given
	Team        string      `json:"team,omitempty"`        // the team that is changed
	Role        policy.Role `json:"role,omitempty"`        // the role that a member is given
	// GroupsAdded and GroupsRemoved compare a sign-in's groups with those of the previous sign-in
	// under the same user name.
	GroupsAdded   []string `json:"groups_added,omitempty"`
	GroupsRemoved []string `json:"groups_removed,omitempty"`
	// TokenName is the name of the token that was created or revoked.
	TokenName string `json:"token_name,omitempty"`
	// Changes names the rules that a reload has added, changed, or removed, or holds the retention
	// rules that a team has saved.
	Changes []string `json:"changes,omitempty"`
	// Exception is the exception to a pull rule that is approved or withdrawn.
	Exception  *exceptions.Exception `json:"exception,omitempty"`
	BuildCache bool                  `json:"build_cache,omitempty"` // the pushed manifest is a build cache
	Scanner    bool                  `json:"scanner,omitempty"`     // the pull was a scan by a client with the scan permission
	PushCheck  bool                  `json:"push_check,omitempty"`  // the pull was a HEAD request whose token also asked for push
	Dropped    int                   `json:"dropped,omitempty"`     // the number of records that a gap in the trail stands for
}

// ImageRecord returns the record of an action on a tag, a manifest, or a whole repository.
func ImageRecord(action string, image images.ImageRef) Record {
	const bounded = "%.200s" // A failed request can name anything.
	r := Record{Action: action, Repository: image.Repository, Digest: digest.Digest(fmt.Sprintf(bounded, image.Digest))}
	if image.Tag != "" {
		r.Tags = []string{fmt.Sprintf(bounded, image.Tag)}
	}
	return r
}

// WithOutcome returns r with the result of its action, which may be nil. A rule's refusal is a
// denial. The text of any other error is omitted, because it may contain a secret.
func (r Record) WithOutcome(err error) Record {
	if refusal, ok := errors.AsType[*images.PolicyError](err); ok {
		r.Denied = true
		r.Reason = refusal.Message
	} else if err != nil {
		r.Reason = "failed"
	}
	return r
}

// Trail keeps the records that the pages search.
type Trail interface{ Record(Record) }

// Audit writes each record to the trail, and to the file or stream of log.audit. A nil *Audit
// writes nothing.
type Audit struct {
	trail Trail // may be nil
	path  string
	out   io.Writer // if not nil, records go here instead of to path
	log   *slog.Logger
	// guard is nil until Guard is called.
	guard *stall.Writer

	mu         sync.Mutex
	lastLogged time.Time // when a write error was last logged
	lastError  error     // the result of the last write
}

// OpenAudit returns the audit log in the file at path. If path is "stdout", the log goes to
// standard output. If path is "", the result is nil. The file is created when the first record is
// written, but its directory must already exist.
func OpenAudit(path string, log *slog.Logger) (*Audit, error) {
	if path == "" {
		return nil, nil
	}
	if path == "stdout" {
		return AuditTo(os.Stdout, log), nil
	}
	f, err := os.OpenFile(path, os.O_APPEND|os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = os.Open(filepath.Dir(path))
	}
	if err != nil {
		return nil, fmt.Errorf("log.audit: %w", err)
	}
	_ = f.Close()
	return &Audit{path: path, log: log}, nil
}

// AuditTo returns a log that is written to out.
func AuditTo(out io.Writer, log *slog.Logger) *Audit { return &Audit{out: out, log: log} }

// WithTrail returns a log that also writes to a trail. It must be called before the first Write.
func (a *Audit) WithTrail(t Trail) *Audit {
	if a == nil {
		return &Audit{trail: t}
	}
	a.trail = t
	return a
}

// Guard makes Write queue its records while the output blocks, and returns the queue. It is for a
// server, and must be called before the first Write. It returns nil for a nil *Audit.
func (a *Audit) Guard() *stall.Writer {
	if a == nil {
		return nil
	}
	a.guard = stall.NewWriter(auditOutput{a})
	return a.guard
}

type auditOutput struct{ audit *Audit }

func (o auditOutput) Write(line []byte) (int, error) {
	if err := o.audit.append(line); err != nil {
		return 0, err
	}
	return len(line), nil
}

// Write appends a record. Write errors are logged at most once a minute.
func (a *Audit) Write(r Record) {
	if a == nil {
		return
	}
	if r.Time.IsZero() {
		r.Time = time.Now()
	}
	r.Time = r.Time.UTC()
	if a.trail != nil {
		a.trail.Record(r)
	}
	if a.path != "" || a.out != nil {
		a.writeLine(r)
	}
}

func (a *Audit) writeLine(r Record) {
	line, err := json.Marshal(r)
	if err == nil {
		var out io.Writer = auditOutput{a}
		if a.guard != nil {
			out = a.guard
		}
		_, err = out.Write(append(jsonescape.Controls(line), '\n'))
	}
	const message = "log.audit: cannot write a record"
	a.mu.Lock()
	defer a.mu.Unlock()
	if err == nil && a.lastError != nil {
		failure.Resolve(a.log, message)
	}
	a.lastError = err
	if err != nil && time.Since(a.lastLogged) > time.Minute {
		a.lastLogged = time.Now()
		a.log.Error(message, "error", err, "action", r.Action, "user", r.User, "repository", r.Repository)
	}
}

// LastError returns why the last record could not be written, or nil if it was written.
func (a *Audit) LastError() error {
	if a == nil {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.lastError
}

// append writes one line to the log. It reopens the file for each record, so that the file can be
// rotated, and so that several processes can write to it.
func (a *Audit) append(line []byte) error {
	if a.out != nil {
		_, err := a.out.Write(line)
		return err
	}
	f, err := openLog(a.path)
	if err != nil {
		return err
	}
	_, err = f.Write(line)
	return errors.Join(err, f.Close())
}

const logFlags = os.O_APPEND | os.O_CREATE | os.O_WRONLY
