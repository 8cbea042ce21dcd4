package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/rootcmd"
)

// completions returns what a shell offers for the last argument.
func completions(t *testing.T, args ...string) []string {
	offered, _, _ := strings.Cut(clitest.MustRun(t, append([]string{"__completeNoDesc"}, args...)...).Out, ":")
	return strings.Fields(offered)
}

func TestCompletionOffersTheValuesThatTheHelpLists(t *testing.T) {
	listsValues := regexp.MustCompile(`^[^(]*: [a-z-]+( \(.*?\))?(,| or) [a-z]`)
	clitest.EachCommand(rootcmd.New(), func(cmd *cobra.Command, name string) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if !listsValues.MatchString(f.Usage) {
				return
			}
			values := completions(t, append(strings.Fields(name), "--"+f.Name, "")...)
			assert.NotEmpty(t, values, "%s --%s needs cli.OfferValues", name, f.Name)
			for _, value := range values {
				assert.Contains(t, f.Usage, value, name)
			}
		})
	})
	assert.Equal(t, []string{"json"}, completions(t, "serve", "--log-format", "j"))
	assert.Equal(t, []string{"pull,delete"}, completions(t, "token", "create", "--actions", "pull,d"))
	assert.Empty(t, completions(t, "team", "add", "--role", "lead,"))
}
