package bucket

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/contents"
)

var (
	backupBehind       = problem.Define("backup-behind", problem.Warning)
	backupAttention    = problem.Define("backup-needs-attention", problem.Warning)
	backupSuperseded   = problem.Define("backup-superseded", problem.Critical)
	backupLayersLost   = problem.Define("backup-layers-lost", problem.Critical)
	backupDropped      = problem.Define("backup-dropped", problem.Warning)
	backupLeftBehind   = problem.Define("backup-left-behind", problem.Warning)
	registryOutdated   = problem.Define("registry-outdated", problem.Critical)
	blobsReturning     = problem.Define("recovery-blobs-returning", problem.Warning)
	recoveryIncomplete = problem.Define("recovery-incomplete", problem.Warning)
	historyUnknown     = problem.Define("recovery-history-unknown", problem.Warning)
	recoveryLossy      = problem.Define("recovery-after-crash", problem.Notice)
)

// lossNoticePeriod is how long a recovery that may have lost changes is reported.
const lossNoticePeriod = 7 * 24 * time.Hour

// maxCopyLag is how far a backup may lag behind, while it is still copying, before the lag is
// reported as a problem.
const maxCopyLag = 15 * time.Minute

// Problems reports a backup that is failing, lags behind, or needs attention. started is when this
// process started. While isStarting is true, a backup that has stopped or lags is not reported.
func (b *Backup) Problems(started time.Time, isStarting bool) (list []problem.Problem) {
	s := b.Status()
	subject := "The backup in " + s.URL
	lagsSince := s.Synced
	if lagsSince.IsZero() {
		lagsSince = started
	}
	if slices.ContainsFunc(s.Problems, lacksEvictedLayer) {
		list = append(list, backupLayersLost.New("Evicted layers are missing or damaged in "+s.URL+", so pulls of their images fail.",
			`Copy the objects back, or push the images that "bucket status" lists again. Then run "bucket sync". Check that no lifecycle rule deletes objects.`))
	}
	switch {
	case s.Standing == Behind, s.Standing == Empty, s.Standing == Unfinished:
		// StandingProblems has reported the cause.
	case s.State == StateSuperseded:
		list = append(list, backupSuperseded.New(subject+" belongs to another registry, so pushes fail"+describeDifferences(s), s.ReadOnly+"."+repeatAdvice(s)))
	case s.State == StateAttention && s.MissingObjects != "":
		list = append(list, missingObjectsProblem(s.URL, s.MissingObjects))
	case s.State == StateAttention:
		list = append(list, backupAttention.New(subject+" needs attention: "+problem.Examples(s.Advice()),
			`Fix these items. "bucket status" lists all of them, and "bucket sync" checks them again.`))
	case s.State == StateFailing:
		list = append(list, backupBehind.New(subject+" is failing: "+s.Error, "Remove the cause of the error. The backup continues on its own."))
	case isStarting:
	case s.State == StateStopped:
		list = append(list, backupBehind.New(subject+" has stopped.", problem.Examples(s.Advice())))
	case s.State == StateCatchingUp && time.Since(lagsSince) > maxCopyLag:
		list = append(list, backupBehind.New(fmt.Sprintf("%s is %s behind.", subject, problem.Elapsed(lagsSince)),
			`Watch its progress with "bucket status". If it does not catch up, check the bandwidth to the bucket.`))
	}
	return list
}

func missingObjectsProblem(url, missing string) problem.Problem {
	return backupAttention.New(fmt.Sprintf("Objects have disappeared from %s: %s", url, missing),
		"Check that no lifecycle rule or script deletes objects; "+refillAdvice)
}

const refillAdvice = `the registry uploads those that are intact on its disk, at most once an hour, and "bucket sync" does so at once`

// lacksEvictedLayer inspects the reason's text, because that is all that a stored status keeps.
func lacksEvictedLayer(p images.Problem) bool {
	return strings.Contains(p.Reason, contents.ErrObjectLost.Error())
}

// StandingProblems reports that this copy is outdated or incomplete, and what a claim has left
// behind in the bucket. recoveryAdvice says how to replace the registry's data with the backup.
func (s Status) StandingProblems(recoveryAdvice string) (list []problem.Problem) {
	switch s.Standing {
	case Unfinished:
		return []problem.Problem{registryOutdated.New("A restore has not finished, so all requests fail.",
			fmt.Sprintf(`Wait for the command, or run "restore %s" again to continue it.`, s.URL))}
	case Empty:
		return []problem.Problem{registryOutdated.New("The storage was emptied while the registry was running, so all requests fail.",
			"Mount the old disks if they still exist. "+recoveryAdvice)}
	case Behind:
		cause := "The backup in " + s.URL + " is newer than this registry, so pushes fail" + describeDifferences(s)
		return []problem.Problem{registryOutdated.New(cause, s.behindAdvice(recoveryAdvice))}
	}
	for _, d := range s.Differences {
		if d.LeftBehind && s.ReadOnly == "" {
			list = append(list, backupLeftBehind.New("A claim has left changes behind, because "+d.String(), "Decide about them: "+d.Remedy(s.URL)))
		}
	}
	return list
}

// behindAdvice returns the remedy for a registry that is Behind.
func (s Status) behindAdvice(recoveryAdvice string) (advice string) {
	const move = "another prefix in bucket.url, and restart it. "
	if slices.ContainsFunc(s.Differences, func(d Difference) bool { return d.OwnTags.Count > 0 }) {
		advice = `First "export" the images that only this copy has, to import them into the registry that replaces it. `
	}
	switch s.owner {
	case ownerGone:
		advice += "Give a staging copy " + move + recoveryAdvice +
			` To keep this copy instead, as when a staging copy wrote the newer backup, run "bucket claim".`
	case ownerRuns:
		advice += "Another registry is running on this bucket. Stop this copy, or give it " + move +
			"If the other registry is the unwanted one, stop it, restart this one, and check the status again."
	default:
		advice += "Another registry may be running on this bucket. Give a staging copy " + move +
			"Otherwise, check the status again in a minute, or see docs/runbooks/two-registries.md."
	}
	return advice + repeatAdvice(s)
}

// maxQuoted limits the bytes of the commands in a remedy, which would otherwise be truncated.
const maxQuoted = 240

// repeatAdvice returns the sentences that keep a recovery from undoing the decisions that this copy
// could not back up. Each begins with a space.
func repeatAdvice(s Status) (advice string) {
	isCompared := len(s.Differences) > 0 || s.Standing != Behind
	var quoted []string
	for _, d := range s.Differences {
		isCompared = isCompared && d.Error == ""
		if d.Repeat.Count > 0 {
			quoted = append(quoted, d.quoteRepeat())
		}
	}
	commands := strings.Join(quoted, ", ")
	if len(commands) > maxQuoted {
		commands = `first save the commands that "bucket status" lists here`
	}
	if commands != "" {
		advice = " The backup lacks decisions of this copy, so repeat them on the registry that replaces it: " + commands + "."
	}
	since := "since its last backup"
	if !s.Synced.IsZero() {
		since = "since " + s.Synced.UTC().Format(time.RFC3339)
	}
	if isCompared {
		// The comparison finds only the purges of content that the newest snapshot has.
		return advice + ` If you have purged any other image here ` + since + `, repeat that with "purge --backups".`
	}
	return advice + " Afterwards, repeat any revocation, purge, or block that you have made on this copy " + since + "."
}

// describeDifferences returns the end of a sentence that says what each copy has that the other
// lacks.
func describeDifferences(s Status) string {
	var differences []string
	for _, d := range s.Differences {
		differences = append(differences, d.String())
	}
	if len(differences) == 0 {
		return "."
	}
	return ": " + problem.Examples(differences)
}

// SignInAdvice concerns every recovery, because the backup omits the records of sign-ins.
const SignInAdvice = "People who use single sign-on must sign in to the web page again before their tokens work."

// RecoveryProblems reports what is still missing after the registry was restored from the bucket:
// blobs that have not been copied back to the disk yet, the setting bucket.history, changes that
// may be lost, and images that could not be restored.
func (b *Backup) RecoveryProblems(ctx context.Context) (problems []problem.Problem, err error) {
	status := b.Status()
	if n := status.ReturningBlobs; n > 0 {
		problems = append(problems, blobsReturning.New(
			fmt.Sprintf("%d blobs have not returned from the bucket to the disk yet, so their pulls depend on the bucket", n),
			`keep the bucket available, and wait; "bucket status" shows the progress`))
	}
	if status.historyUnknown && b.opt.HistoryIsDefault && status.ReadOnly == "" {
		problems = append(problems, historyUnknown.New(
			"The registry was recovered without a configuration file, so no snapshot expires, and the bucket keeps growing.",
			"Set bucket.history or REGISTRY_BUCKET_HISTORY to the period that the old registry kept, by default 7d, and restart the registry."))
	}
	r := status.Recovery
	if r == nil {
		return problems, nil
	}
	if r.Unclean && b.store.Now().Sub(r.Time) < lossNoticePeriod {
		problems = append(problems, recoveryLossy.New(
			"The registry has recovered from the bucket after a crash, so any change after "+r.Taken.UTC().Format(time.RFC3339)+" is lost.",
			"Repeat the pushes, deletions, and revocations since that time. "+SignInAdvice+" This notice ends after a week.").Dismissible(r.Snapshot.String()))
	}
	for _, p := range r.Problems {
		replaced, err := IsPushedAgain(ctx, b.store, p, r.Time)
		if err != nil {
			return problems, err
		}
		if !replaced {
			return append(problems, recoveryIncomplete.New(
				fmt.Sprintf("the recovery from the bucket is incomplete, as for %s", p),
				`push the images that "bucket status" lists again`).Dismissible(p.String())), nil
		}
	}
	return problems, nil
}

// DroppedProblems reports that a registry had a backup. It is for a registry that now runs without
// a bucket.
func DroppedProblems(ctx context.Context, store *images.Store) ([]problem.Problem, error) {
	s, err := ReadStatus(ctx, store)
	if err != nil {
		return nil, err
	}
	if s.URL == "" || s.State != StateStopped {
		return nil, nil
	}
	p := backupDropped.New(fmt.Sprintf("The registry was backed up in %s, but now runs without a bucket, so nothing is backed up.", s.URL),
		"Restart the registry, because a reload does not apply the configuration's bucket section. If that section is missing, restore it first.")
	return []problem.Problem{p.Dismissible(s.URL + " " + s.Snapshot)}, nil
}
