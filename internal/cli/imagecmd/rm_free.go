package imagecmd

import (
	"errors"
	"fmt"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
)

// FreeReport is what "rm --free" reports in JSON for each repository.
type FreeReport struct {
	DryRun     bool   `json:"dry_run"`
	Repository string `json:"repository"`
	imageadmin.FreedQuota
}

// confirmFree checks that the deletions can become permanent, and warns of that. Without --yes,
// it asks the user, which takes a terminal.
func (r *rmRun) confirmFree() error {
	for _, name := range r.names {
		if !name.HasQuota {
			return cli.ProblemsError{Err: fmt.Errorf(
				`%s has no quota of bytes, so omit --free; to free the disk at once, then run "garbage-collect --now" on the server`, name.Repository)}
		}
		if name.FreeDenied != "" {
			return cli.Usagef("nothing was removed, because --free needs the permissions to push and to delete: %s", name.FreeDenied)
		}
	}
	if r.dry {
		return nil
	}
	for _, name := range r.names {
		r.cmd.PrintErrf("warning: all deletions in %s become permanent, including earlier ones and those of other users\n", cli.Printable(name.Repository))
	}
	if r.untagged {
		r.cmd.PrintErrln("warning: deployments that pin a removed image by its digest can no longer pull it; --dry-run lists the images")
	}
	if r.yes {
		return nil
	}
	if !cli.CanAsk(r.cmd) {
		return cli.Usagef("nothing was removed, because --free cannot be undone; without a terminal, it needs --yes")
	}
	if !cli.AskToContinue(r.cmd) {
		return errors.New("canceled; nothing was removed")
	}
	return nil
}

func (r *rmRun) freeQuota(repository string) error {
	if r.dry {
		r.reports = append(r.reports, FreeReport{DryRun: true, Repository: repository})
		fmt.Fprintf(r.text, "would make all deletions in %s permanent, including earlier ones and those of other users\n", repository)
		return nil
	}
	show := cli.StartProgress(r.cmd, r.report.Quiet)
	show.Update(cli.Stage{Name: "freeing space"})
	freed, err := r.operator.Free(r.cmd.Context(), repository)
	show.End()
	if err != nil {
		return err
	}
	r.reports = append(r.reports, FreeReport{Repository: repository, FreedQuota: freed})
	fmt.Fprintf(r.text, "the deletions in %s are now permanent\n", repository)
	if p := freed.UnfinishedPushes; p.Bytes > 0 {
		fmt.Fprintf(r.text, "kept %s of unfinished pushes, which --free can remove after %s\n", cli.Size(p.Bytes), p.Until.Format(time.RFC3339))
	}
	if u := freed.Untagged; u.Bytes > 0 {
		fmt.Fprintf(r.text, "kept %s for %s; to list them: %s\n",
			cli.Size(u.Bytes), cli.Plural(u.Images, "untagged image"), r.target.Suggest("ls", repository, "--untagged"))
	}
	printQuotas(r.text, freed.Quotas)
	return nil
}
