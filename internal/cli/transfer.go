package cli

import (
	"fmt"

	"github.com/spf13/pflag"

	"github.com/elliptics-registry/elliptics-registry/internal/replication/transfer"
)

// DefaultJobs is the number of blobs that a command transfers in parallel.
const DefaultJobs = 4

// JobsVar defines --jobs.
func JobsVar(flags *pflag.FlagSet, jobs *int) {
	flags.IntVar(jobs, "jobs", DefaultJobs, "`number` of blobs to transfer in parallel")
}

// CheckJobs returns a usage error if the value of --jobs is out of range.
func CheckJobs(n int) error {
	if n < 1 || n > 64 {
		return Usagef("--jobs: bad value %d; expected a number from 1 to 64", n)
	}
	return nil
}

// TransferStage converts the progress of an import or an export to a Stage, which the command
// shows as its progress line.
func TransferStage(name string, p transfer.Progress) Stage {
	note := fmt.Sprintf("%d of %d repositories, %s", p.RepositoriesDone, p.Repositories, Plural(int(p.Manifests), "manifest"))
	if p.Problems > 0 {
		note += fmt.Sprintf(", %s", Plural(int(p.Problems), "problem"))
	}
	return Stage{Name: name, Done: p.Bytes, Unit: UnitBytes, Note: note}
}
