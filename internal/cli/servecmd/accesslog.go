package servecmd

import (
	"github.com/spf13/cobra"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/local"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// chooseAccessLog makes the summary the default format of the access log where a person reads it.
func chooseAccessLog(cmd *cobra.Command, s *config.Settings) {
	// Log collectors also read containers that have a terminal.
	mayBeParsed := cmd.Flags().Changed(local.LogFormatFlag) || inContainer()
	if cli.IsTerminal(cmd.OutOrStdout()) && terminalGetsSummary(s, mayBeParsed) {
		s.Config.Log.AccessLog.Formatter = config.AccessLogSummary
		s.Config.Log.AccessLog.Disabled = false // Without a file, a terminal always shows pushes.
	}
}

func terminalGetsSummary(s *config.Settings, mayBeParsed bool) bool {
	if s.File == "" {
		return s.Config.Log.AccessLog.Formatter == ""
	}
	return !s.SelectsLogFormat() && !mayBeParsed
}
