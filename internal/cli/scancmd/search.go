package scancmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/base/distinct"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/target"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/search"
)

// Search returns the command "search".
func Search() *cobra.Command {
	registry := target.Registry{FreeArguments: true, NeedsURL: true, API: target.APIFlags{PodmanIsOptional: true}}
	var table cli.DigestTable
	var json bool
	cmd := &cobra.Command{
		Use:   "search URL TEXT ...",
		Short: "Find a running registry's images by name, digest, package, or CVE",
		Long: `Search the registry at URL for a part of a repository name, tag, or package name, for
a package with its versions, or for a list of vulnerabilities, digests, package URLs, and
Maven coordinates. * stands for any text. Packages come from scans and from attached SBOMs.

The results include only the repositories that the login may pull. Each image has the day of
its last pull and, with a login, the environments in which it runs. The results end with how
the text was read, and with the number of images that were searched.

A search without results succeeds. It does not finish while the registry is still indexing.` + cli.ExitHelp,
		Example: `  elliptics-registry search https://registry.example.com CVE-2021-44228 CVE-2021-45046
  elliptics-registry search https://registry.example.com 'log4j-core >=2.0 <2.15'`,
		Args:        cobra.MinimumNArgs(1),
		Annotations: cli.ReadOnly(),
		RunE: cli.WithExitStatus(func(cmd *cobra.Command, args []string) error {
			query := strings.Join(args, " ")
			if _, err := search.ParseQuery(query); err != nil {
				return cli.UsageError{Err: err}
			}
			return registry.Call(cmd.Context(), func(c *target.Connection) error {
				all, err := searchAllPages(cmd.Context(), c.Client, query)
				if err != nil {
					return err
				}
				results := &all.Results
				for _, notice := range all.Notices {
					cmd.PrintErrln("note:", cli.Printable(notice))
				}
				if _, password, _ := c.Login(cmd.Context(), false); password == "" {
					cmd.PrintErrln(`note: no valid login was found, so only public images were searched; use "docker login" or --token-file`)
				}
				if json {
					err = (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), results)
				} else {
					err = printResults(cmd.OutOrStdout(), results, &table)
				}
				if err == nil && !results.Coverage.IsComplete() {
					err = errors.New("the results are incomplete, because the registry has not indexed all images; try again later")
				}
				return err
			})
		}),
	}
	registry.Attach(cmd)
	table.AddFlags(cmd.Flags())
	cmd.Flags().BoolVar(&json, "json", false, "print JSON instead of a table")
	return cmd
}

// maxSearchPages limits the number of result pages that a search requests. That many pages hold a
// million hits.
const maxSearchPages = 2000

// searchAllPages requests the pages of a search result, and combines their hits and notices. It
// stops early if the registry is still adding repositories to its search index, because hits can
// then move from one page to another between requests.
func searchAllPages(ctx context.Context, client *apiclient.Client, query string) (*apiclient.SearchPage, error) {
	hits := []search.Hit{}
	var notices []string
	for n := 1; n <= maxSearchPages; n++ {
		page, err := client.Search(ctx, query, n)
		if err != nil {
			return nil, err
		}
		if page.Pages == 0 {
			return nil, errors.New("the response is not a search result; check the URL")
		}
		hits = append(hits, page.Hits...)
		notices = append(notices, page.Notices...)
		if n >= page.Pages || page.Coverage.PendingRepositories > 0 {
			page.Hits = hits
			page.Notices = distinct.Sorted(notices)
			return page, nil
		}
	}
	return nil, errors.New("the search has more than a million results; use a more specific text")
}

func printResults(out io.Writer, results *search.Results, table *cli.DigestTable) error {
	rows := [][]string{{"REPOSITORY", "TAGS", "DIGEST", "PULLED", "RUNS IN", "CONTAINS"}}
	for _, name := range results.Repositories {
		rows = append(rows, []string{name, "-", "-", "-", "-", "-"})
	}
	for _, hit := range results.Hits {
		var matches []string
		if hit.Blocked {
			matches = append(matches, "(blocked)")
		}
		for _, m := range hit.Matches {
			text := strings.TrimSpace(m.Package + " " + m.Version)
			if m.SourcePackage != "" {
				text += " from " + m.SourcePackage
			}
			if m.Vulnerability != "" {
				text = fmt.Sprintf("%s (%s) in %s", m.Vulnerability, m.Severity, text)
			}
			matches = append(matches, text)
		}
		if hit.MoreTags {
			hit.Tags = append(hit.Tags, " and more")
		}
		if hit.MoreMatches {
			matches = append(matches, "and more")
		}
		pulled := "-"
		if !hit.Pulled.IsZero() {
			pulled = hit.Pulled.Format(time.DateOnly)
		}
		rows = append(rows, []string{
			hit.Repository, cmp.Or(strings.Join(hit.Tags, ","), "-"), string(hit.Digest),
			pulled, cmp.Or(strings.Join(hit.Environments, ","), "-"), cmp.Or(strings.Join(matches, ", "), "-"),
		})
	}
	if len(rows) == 1 {
		fmt.Fprintln(out, "Nothing matches.")
	} else if err := table.Print(out, rows); err != nil {
		return err
	}
	if len(results.Repositories) < results.RepositoryCount {
		fmt.Fprintf(out, "Only %d of the %d matching repositories are listed.\n", len(results.Repositories), results.RepositoryCount)
	}
	fmt.Fprintf(out, "Searched for %s.\n", cli.Printable(results.Interpretation))
	_, err := fmt.Fprintln(out, results.Coverage)
	return err
}
