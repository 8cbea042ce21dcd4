package access

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
)

var (
	passwordsUnreadable = problem.Define("auth-passwords-unreadable", problem.Critical)
	passwordIgnored     = problem.Define("auth-password-ignored", problem.Warning)
	noUsers             = problem.Define("auth-no-users", problem.Warning)
	accountHidden       = problem.Define("auth-account-hidden", problem.Warning)
	accountsDamaged     = problem.Define("auth-accounts-damaged", problem.Critical)
	auditFailing        = problem.Define("audit-failing", problem.Warning)
	// keyUnknown is only a notice, because anybody can forge a token that causes it.
	keyUnknown = problem.Define("auth-key-unknown", problem.Notice)
)

// PasswordProblems reports a password file that does not let its users log in. Unless expectsUsers
// is true, a file without users is only a notice.
func PasswordProblems(file string, expectsUsers bool) (list []problem.Problem) {
	users, ignored, err := credentials.ReadPasswords(file)
	if err != nil {
		return []problem.Problem{passwordsUnreadable.New("The password file cannot be read, so password logins fail: "+err.Error(),
			"Make the file readable for the registry's user. If you restore an old copy, first delete the users that were removed since.")}
	}
	if len(ignored) > 0 {
		list = append(list, passwordIgnored.New("The password file has unusable lines: "+problem.Examples(ignored), "Correct or delete these lines."))
	}
	if len(users) == 0 {
		p := noUsers.New("The password file has no users, so nobody can log in with a password.", `Check auth.htpasswd.path, or run "user add NAME".`)
		if expectsUsers {
			list = append(list, p.Dismissible(file))
		} else {
			list = append(list, p.AsNotice()) // The registry may be meant for robots only.
		}
	}
	return list
}

// Problems reports the accounts that cannot log in. A nil *Users has none.
func (u *Users) Problems(ctx context.Context) ([]problem.Problem, error) {
	if u == nil || !u.Rules().HasAccounts() {
		return nil, nil
	}
	current, err := u.Accounts.Read(ctx)
	if errors.Is(err, accounts.ErrDamaged) {
		return []problem.Problem{accountsDamaged.New("The stored accounts are damaged, so none of them can log in.",
			`Run "repair". If the problem remains, read what its report counts as lost, run "repair --accept-loss", and check the accounts on the People page.`)}, nil
	}
	if err != nil {
		return nil, err
	}
	names, _ := u.File.Names() // PasswordProblems reports an unreadable file.
	hidden := slices.DeleteFunc(names, func(name string) bool { return current.Find(name) == nil })
	if len(hidden) == 0 {
		return nil, nil
	}
	return []problem.Problem{accountHidden.New("Accounts cannot log in, because the password file has users with the same names: "+problem.Examples(hidden),
		"Delete these lines from the file, or remove the accounts on the People page.")}, nil
}

// Problems reports an audit log whose last record could not be written.
func (a *Audit) Problems() []problem.Problem {
	if a.isDiscarded() {
		return []problem.Problem{auditFailing.New("Records of the audit log are being lost, because standard output is "+os.DevNull,
			"Restart the registry with a standard output that is kept, or with a file in log.audit.")}
	}
	err := a.LastError()
	if err == nil {
		return nil
	}
	return []problem.Problem{auditFailing.New("Records of the audit log are being lost: "+err.Error(),
		"Make the file of log.audit writable. "+problem.IfReloadable("This ends with the next record, which a reload with SIGHUP writes.", "This ends with the next record."))}
}

// isDiscarded reports whether the log goes to standard output, and that is the null device.
func (a *Audit) isDiscarded() bool {
	if a == nil || runtime.GOOS == "windows" { // There, os.SameFile cannot tell devices apart.
		return false
	}
	file, _ := a.out.(*os.File)
	if a.path == "/dev/stdout" {
		file = os.Stdout
	}
	out, _ := file.Stat() // After an error, os.SameFile returns false.
	null, _ := os.Stat(os.DevNull)
	return os.SameFile(out, null)
}

// UnknownKeys counts the recent tokens that no trusted key has signed.
type UnknownKeys struct {
	// The Class of an entry names the tokens' alleged source, and the Message is the remedy.
	table *failure.Table
}

// NewUnknownKeys returns a counter that forgets a source after a quiet period without such tokens.
func NewUnknownKeys(quiet time.Duration) UnknownKeys {
	return UnknownKeys{failure.NewTable(failure.Limits{Quiet: quiet})}
}

// OfIssuer counts a token for the issuer that has this name in auth.oidc.
func (u UnknownKeys) OfIssuer(name string) {
	u.table.Fail(failure.Failure{
		Key:     failure.Key{Class: fmt.Sprintf("the issuer %q", name)},
		Message: "If the issuer has a new key, make it reachable, or update its jwks in auth.oidc.",
	})
}

// OfTokenServer counts a token for the server in auth.token.
func (u UnknownKeys) OfTokenServer() {
	u.table.Fail(failure.Failure{
		Key:     failure.Key{Class: "the token server"},
		Message: "If that server has a new key, add it to auth.token.rootcertbundle or auth.token.jwks, and restart the registry.",
	})
}

// Notices reports the recent tokens that no trusted key has signed.
func (u UnknownKeys) Notices() (list []problem.Problem) {
	for _, e := range u.table.Entries() {
		list = append(list, keyUnknown.New(fmt.Sprintf("Tokens that claim to come from %s are signed with an unknown key", e.Class)+e.DescribeCount(),
			e.Message+" Otherwise, the tokens are outdated or forged. This ends five minutes after the last one."))
	}
	return list
}
