package main

import (
	"fmt"
	"io"
	"net/http"

	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/apiclient"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
)

// callFlags are the flags of a command that sends one request to a registry.
type callFlags struct {
	api  apiFlags
	json bool

	// feature names what an older registry lacks, for the error message.
	feature string
	// isUnknownRoute reports whether the message of a 404 comes from such a registry.
	isUnknownRoute func(message string) bool
}

func (f *callFlags) add(cmd *cobra.Command) {
	f.api.add(cmd.Flags())
	cmd.Flags().BoolVar(&f.json, "json", false, "print JSON instead of text")
}

// callRegistry sends one request to the registry at address, and prints the result.
func callRegistry[T any](cmd *cobra.Command, f *callFlags, address string, call func(*apiclient.Client) (T, error), printText func(io.Writer, T) error) error {
	client, _, err := f.api.connect(cmd.Context(), address)
	if err != nil {
		return err
	}
	defer client.Close()
	result, err := call(client)
	switch status := apiclient.Status(err); {
	case status == http.StatusNotFound && f.isUnknownRoute(err.Error()):
		return fmt.Errorf("the registry does not know %s; check the URL, and upgrade all of its machines (%w)", f.feature, err)
	case status == http.StatusBadRequest, status == http.StatusForbidden, status == http.StatusNotFound, status == http.StatusConflict:
		return cli.UsageError{Err: err}
	case err != nil:
		return f.api.explain(err)
	case f.json:
		return (&cli.ReportFlags{JSON: true}).Write(cmd.OutOrStdout(), result)
	}
	return printText(cli.PrintableLines(cmd.OutOrStdout()), result)
}
