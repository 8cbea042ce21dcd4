package cli

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// DryRunVar defines --dry-run and -d, which every command with a preview has.
func DryRunVar(flags *pflag.FlagSet, to *bool, usage string) {
	flags.BoolVarP(to, "dry-run", "d", false, usage)
}

// ConsentHelp ends the help of a command that uses Consent.
const ConsentHelp = `

Without --yes, the command only prints a preview, and exits with status 2.`

// consentAnnotation marks the flag --yes of a Consent.
const consentAnnotation = "consent"

// Consent holds the flags of a command that acts only with --yes, and otherwise prints a preview.
type Consent struct {
	Yes    bool
	dryRun bool
}

// Attach defines --yes and --dry-run for a command that already has its RunE. If both are missing,
// the command fails with refusal after its preview, so that a script cannot mistake the preview
// for the change.
func (c *Consent) Attach(cmd *cobra.Command, yesUsage, refusal string) {
	c.AttachForSomeCases(cmd, yesUsage)
	cmd.Flag("yes").Annotations = map[string][]string{consentAnnotation: nil}
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := run(cmd, args); err != nil {
			return err
		}
		if !c.Yes && !c.dryRun {
			return Usagef("%s", refusal)
		}
		return nil
	}
}

// AttachForSomeCases defines --yes and --dry-run for a command that usually acts at once. If its
// preview shows that it needs consent, the command must return a usage error unless Yes is set.
func (c *Consent) AttachForSomeCases(cmd *cobra.Command, yesUsage string) {
	cmd.Flags().BoolVar(&c.Yes, "yes", false, yesUsage)
	DryRunVar(cmd.Flags(), &c.dryRun, "only print the preview")
}

// IsDryRun reports whether --dry-run was given.
func (c *Consent) IsDryRun() bool { return c.dryRun }

// IsPreview reports whether the command must change nothing.
func (c *Consent) IsPreview() bool { return c.dryRun || !c.Yes }

// NeedsConsent reports whether a Consent is attached to a command.
func NeedsConsent(cmd *cobra.Command) bool {
	yes := cmd.Flag("yes")
	if yes == nil {
		return false
	}
	_, ok := yes.Annotations[consentAnnotation]
	return ok
}
