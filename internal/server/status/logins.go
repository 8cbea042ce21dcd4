package status

import (
	"context"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

var noAdministrator = problem.Define("auth-no-administrator", problem.Warning)

// readPasswords reads the password file, if there is one.
func (m *Monitor) readPasswords() (credentials.Passwords, error) {
	if m.config.Auth.HTPasswd == nil {
		return nil, nil
	}
	users, _, err := credentials.ReadPasswords(m.config.Auth.HTPasswd.Path)
	return users, err
}

// newPasswordCheck returns a check for a password file that does not let its users log in.
func (m *Monitor) newPasswordCheck() func(context.Context) ([]problem.Problem, error) {
	users, _ := m.readPasswords() // The check reports an error.
	hadUsers := len(users) > 0
	return func(context.Context) ([]problem.Problem, error) { return m.passwordProblems(hadUsers), nil }
}

// passwordProblems checks the password file. hadUsers says whether it had users at the start.
func (m *Monitor) passwordProblems(hadUsers bool) []problem.Problem {
	if m.config.Auth.HTPasswd == nil {
		return nil
	}
	expectsUsers := hadUsers || namesLocalUsers(m.loaded.Load().Policy.Access)
	return access.PasswordProblems(m.config.Auth.HTPasswd.Path, expectsUsers)
}

// namesLocalUsers reports whether a rule names a user of the password file.
func namesLocalUsers(rules *policy.Access) bool {
	return slices.ContainsFunc(clientsOf(rules, (*policy.AccessRule).Clients), func(client string) bool {
		return client != "anonymous" && client != "users" && !strings.Contains(client, ":")
	})
}

// clientsOf returns the clients that list selects from the rules. It replaces each local group with
// its members, but also keeps a group that accounts can be in.
func clientsOf(rules *policy.Access, list func(*policy.AccessRule) []string) (clients []string) {
	if rules == nil {
		return nil
	}
	for i := range rules.Rules {
		for _, client := range list(&rules.Rules[i]) {
			if group, ok := policy.LocalGroup(client); ok {
				clients = append(clients, rules.Groups[group]...)
				if rules.IsAssignable(group) {
					clients = append(clients, client)
				}
			} else {
				clients = append(clients, client)
			}
		}
	}
	return clients
}

// administratorProblems reports access rules under which nobody can log in as an administrator.
func (m *Monitor) administratorProblems(ctx context.Context) ([]problem.Problem, error) {
	rules := m.loaded.Load().Policy.Access
	if rules == nil {
		return nil, nil
	}
	admins := clientsOf(rules, func(r *policy.AccessRule) []string { return r.Admin })
	if len(admins) == 0 {
		return []problem.Problem{noAdministrator.New("No access rule grants the permission admin.",
			"To use the status and the tokens from another machine, grant it in policy.access, and reload the registry.").AsNotice()}, nil
	}
	exists, err := m.hasAdministrator(ctx, admins)
	if err != nil {
		return nil, err
	}
	if exists {
		return nil, nil
	}
	// Do not advise adding the missing users, because they may have been removed on purpose.
	p := noAdministrator.New("None of the administrators has a password or a valid token: "+problem.Examples(admins),
		"Grant the permission admin to a current user in policy.access, and reload the registry.")
	return []problem.Problem{p.Dismissible(strings.Join(admins, " "))}, nil
}

// hasAdministrator reports whether any of the clients in admins can log in. It assumes that the
// users of an issuer or of an external token server can, because only that server knows them.
func (m *Monitor) hasAdministrator(ctx context.Context, admins []string) (bool, error) {
	isOfIssuer := func(client string) bool {
		_, isLocalGroup := policy.LocalGroup(client)
		hasIssuer := strings.Contains(client, ":") && !strings.HasPrefix(client, "robot:") && !isLocalGroup
		return client == "users" || hasIssuer
	}
	if m.config.Auth.Token != nil || len(m.config.Auth.OIDC) > 0 && slices.ContainsFunc(admins, isOfIssuer) {
		return true, nil
	}
	isAdmin := func(id access.Identity) bool {
		_, ok := m.registry.Authorizer.May(id, "", policy.Admin)
		return ok
	}
	users, err := m.readPasswords()
	if err != nil {
		return false, err
	}
	for name := range users {
		if isAdmin(access.Identity{User: policy.User{Name: name}}) {
			return true, nil
		}
	}
	accounts, err := m.registry.Logins.Users.ActiveAccounts(ctx)
	if err != nil {
		return false, err
	}
	if slices.ContainsFunc(accounts, func(u policy.User) bool { return isAdmin(access.Identity{User: u}) }) {
		return true, nil
	}
	list, err := m.registry.Tokens.List(ctx)
	return slices.ContainsFunc(list, func(t tokens.Token) bool {
		owner := t.For
		owner.Delegated = t.Creator == tokens.Manager
		return !t.Ended && isAdmin(access.Identity{User: owner, Limits: t.Limits})
	}), err
}

func (m *Monitor) expiredTokenProblems(ctx context.Context) ([]problem.Problem, error) {
	if m.registry.Authorizer == nil {
		return nil, nil
	}
	return m.registry.Tokens.ExpiredProblems(ctx)
}

func (m *Monitor) auditProblems(context.Context) ([]problem.Problem, error) {
	return append(m.registry.Audit.Problems(), m.registry.Trail.Problems()...), nil
}

func (m *Monitor) issuerProblems(ctx context.Context) ([]problem.Problem, error) {
	if m.registry.Logins.Issuers == nil {
		return nil, nil
	}
	return m.registry.Logins.Issuers.Problems(ctx, m.Grace.Issuer), nil
}

func (m *Monitor) unknownKeyNotices(context.Context) ([]problem.Problem, error) {
	return m.registry.Logins.UnknownKeys.Notices(), nil
}

// removedCreatorNotices applies only without access rules, where every user may create robots.
func (m *Monitor) removedCreatorNotices(ctx context.Context) ([]problem.Problem, error) {
	if m.loaded.Load().Policy.Access != nil || m.config.Auth.HTPasswd == nil {
		return nil, nil
	}
	return m.registry.Tokens.RemovedCreatorNotices(ctx)
}
