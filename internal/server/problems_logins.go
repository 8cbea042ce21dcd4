package server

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
func (s *Server) readPasswords() (credentials.Passwords, error) {
	if s.config.Auth.HTPasswd == nil {
		return nil, nil
	}
	users, _, err := credentials.ReadPasswords(s.config.Auth.HTPasswd.Path)
	return users, err
}

// newPasswordCheck returns a check for a password file that does not let its users log in.
func (s *Server) newPasswordCheck() func(context.Context) ([]problem.Problem, error) {
	users, _ := s.readPasswords() // The check reports an error.
	hadUsers := len(users) > 0
	return func(context.Context) ([]problem.Problem, error) { return s.passwordProblems(hadUsers), nil }
}

// passwordProblems checks the password file. hadUsers says whether it had users at the start.
func (s *Server) passwordProblems(hadUsers bool) []problem.Problem {
	if s.config.Auth.HTPasswd == nil {
		return nil
	}
	expectsUsers := hadUsers || namesLocalUsers(s.loaded.Load().Policy.Access)
	return access.PasswordProblems(s.config.Auth.HTPasswd.Path, expectsUsers)
}

// namesLocalUsers reports whether a rule names a user of the password file.
func namesLocalUsers(rules *policy.Access) bool {
	return slices.ContainsFunc(clientsOf(rules, (*policy.AccessRule).Clients), func(client string) bool {
		return client != "anonymous" && client != "users" && !strings.Contains(client, ":")
	})
}

// clientsOf returns the clients that list selects from the rules. It replaces each local group with
// its members.
func clientsOf(rules *policy.Access, list func(*policy.AccessRule) []string) (clients []string) {
	if rules == nil {
		return nil
	}
	for i := range rules.Rules {
		for _, client := range list(&rules.Rules[i]) {
			if group, ok := policy.LocalGroup(client); ok {
				clients = append(clients, rules.Groups[group]...)
			} else {
				clients = append(clients, client)
			}
		}
	}
	return clients
}

// administratorProblems reports access rules under which nobody can log in as an administrator.
func (s *Server) administratorProblems(ctx context.Context) ([]problem.Problem, error) {
	rules := s.loaded.Load().Policy.Access
	if rules == nil {
		return nil, nil
	}
	admins := clientsOf(rules, func(r *policy.AccessRule) []string { return r.Admin })
	if len(admins) == 0 {
		return []problem.Problem{noAdministrator.New("No access rule grants the permission admin.",
			"To use the status and the tokens from another machine, grant it in policy.access, and reload the registry.").AsNotice()}, nil
	}
	exists, err := s.hasAdministrator(ctx, admins)
	if exists || err != nil {
		return nil, err
	}
	// Do not advise adding the missing users, because they may have been removed on purpose.
	p := noAdministrator.New("None of the administrators has a password or a valid token: "+problem.Examples(admins),
		"Grant the permission admin to a current user in policy.access, and reload the registry.")
	return []problem.Problem{p.Dismissible(strings.Join(admins, " "))}, nil
}

// hasAdministrator reports whether any of the clients in admins can log in. It assumes that the
// users of an issuer or of an external token server can, because only that server knows them.
func (s *Server) hasAdministrator(ctx context.Context, admins []string) (bool, error) {
	isOfIssuer := func(client string) bool {
		return client == "users" || strings.Contains(client, ":") && !strings.HasPrefix(client, "robot:")
	}
	if s.config.Auth.Token != nil || len(s.config.Auth.OIDC) > 0 && slices.ContainsFunc(admins, isOfIssuer) {
		return true, nil
	}
	isAdmin := func(id access.Identity) bool {
		_, ok := s.host.authorizer.May(id, "", policy.Admin)
		return ok
	}
	users, err := s.readPasswords()
	if err != nil {
		return false, err
	}
	for name := range users {
		if isAdmin(access.Identity{User: policy.User{Name: name}}) {
			return true, nil
		}
	}
	list, err := s.host.tokens.List(ctx)
	return slices.ContainsFunc(list, func(t tokens.Token) bool {
		owner := t.For
		owner.Delegated = t.Creator == tokens.Manager
		return !t.Ended && isAdmin(access.Identity{User: owner, Limits: t.Limits})
	}), err
}

func (s *Server) expiredTokenProblems(ctx context.Context) ([]problem.Problem, error) {
	if s.host.authorizer == nil {
		return nil, nil
	}
	return s.host.tokens.ExpiredProblems(ctx)
}

func (s *Server) auditProblems(context.Context) ([]problem.Problem, error) {
	return s.host.audit.Problems(), nil
}

func (s *Server) issuerProblems(ctx context.Context) ([]problem.Problem, error) {
	if s.host.logins.issuers == nil {
		return nil, nil
	}
	return s.host.logins.issuers.Problems(ctx, s.monitor.grace.issuer), nil
}

func (s *Server) unknownKeyNotices(context.Context) ([]problem.Problem, error) {
	return s.host.logins.unknownKeys.Notices(), nil
}

func (s *Server) tokenServerProblems(ctx context.Context) ([]problem.Problem, error) {
	if t := s.host.logins.tokenServer; t != nil {
		return t.problems(ctx, s.monitor.grace.issuer), nil
	}
	return nil, nil
}
