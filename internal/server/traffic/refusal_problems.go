package traffic

import (
	"context"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var storageEmpty = problem.Define("storage-empty", problem.Warning)

// These are the causes of requests-refused. The client follows each.
const (
	refusedLogin  = "Clients cannot log in with credentials that used to work"
	refusedRight  = "Requests that used to work are refused"
	refusedPath   = "Clients get status 404 for images or routes that worked before a restart, or before retention deleted them"
	refusedUser   = "Clients try to log in as users who have no account, and are no longer in the password file"
	refusedByRule = "Since the rules were changed, requests that used to work are always refused"
	refusedReport = "Reports of running images keep being refused, so new images are not protected"
	// Strangers can cause these two, so they are only notices.
	refusedEntry     = "No logged-in client gets in any more, while others are refused"
	refusedHandshake = "No client gets in any more, while TLS handshakes keep failing"
)

var refusalRemedies = map[string]string{
	refusedLogin: "The access log has the reason. Give each client that should keep its access a new password or token, or correct auth.oidc. Stop the other clients.",
	refusedRight: `The response and the access log have the reason, and "check-access" explains a 403. A 401 means that the server in auth.token withholds a permission. ` +
		`A 405 means that the registry is read-only, or that deletion is off. ` +
		"If the clients should keep their access, correct the configuration. Otherwise, stop them.",
	refusedPath: `The access log names the images. If retention has deleted them, correct its rules, and run "undelete". ` +
		"Otherwise, compare the storage, mirror, and http.prefix settings with those before the restart.",
	refusedUser: "If they were removed on purpose, stop these clients. If the file was replaced by mistake, add only the users who should have access.",
	refusedByRule: `The log names the images, and "check-access USER IMAGE" explains a refused pull. Correct policy.pull, signatures, policy.immutable, or validation, ` +
		"or change the images. Signers and followers must be listed under exempt.",
	refusedReport: `The reporter's output has the reason. If an environment has a new reporter, remove the former list with "running rm".`,
	refusedEntry:  "If these clients have a login, check that any proxy forwards the Authorization header. The access log has the reason.",
	refusedHandshake: "If these are your clients, check that their certificates have not expired, that http.tls.clientcas has their CA, " +
		"and that they trust the registry's certificate. The log has the errors at the level debug.",
}

// refusalProblems reports the requests that used to work, and that keep being refused.
func (w *Watcher) refusalProblems(context.Context) (list []problem.Problem, _ error) {
	byCause := make(map[string][]failure.Entry)
	for _, e := range w.refusals.regressions.Persistent() {
		byCause[e.Cause] = append(byCause[e.Cause], e)
	}
	if len(byCause) > 1 {
		delete(byCause, refusedEntry) // The other causes are more specific.
	}
	for cause, entries := range byCause {
		var habits []string
		for _, e := range entries {
			habits = append(habits, e.Class)
		}
		for _, e := range entries {
			p := problem.Refused.New(cause+": "+e.Message+e.DescribeCount(),
				refusalRemedies[cause]+" This ends with a success, or five minutes after the last refusal.")
			if cause == refusedEntry || cause == refusedHandshake {
				list = append(list, p.AsNotice())
			} else {
				list = append(list, p.DismissiblePart(fmt.Sprint([]string{e.Class}), fmt.Sprint(habits)))
			}
		}
	}
	return list, nil
}

// emptyStorageProblems reports a registry without images, from which clients keep trying to pull.
// It probably has the wrong storage, which does not remember what used to work.
func (w *Watcher) emptyStorageProblems(ctx context.Context) ([]problem.Problem, error) {
	if !slices.ContainsFunc(w.refusals.misses.Entries(), func(e failure.Entry) bool { return e.IsPersistent }) {
		return nil, nil
	}
	repositories, _, err := w.registry.Images.Repositories(ctx, "", 1)
	if err != nil {
		return nil, err
	}
	if len(repositories) > 0 {
		return nil, nil
	}
	p := storageEmpty.New("The registry has no images, but clients keep trying to pull one.",
		"If it should have images, stop any pushes. Then mount its disk, or correct embedded, nodes, groups, or namespace in storage.elliptics, and restart it. "+
			"If the registry is new, this ends with the first push.")
	return []problem.Problem{p.Dismissible(w.registry.Settings.Storage.Embedded + " " + w.registry.Settings.Storage.Namespace)}, nil
}
