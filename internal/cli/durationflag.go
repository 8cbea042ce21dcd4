package cli

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// AcceptDays makes the duration flags of a command and its subcommands accept the same units as
// the configuration, which include days and weeks.
func AcceptDays(cmd *cobra.Command) {
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if f.Value.Type() != "duration" {
			return
		}
		f.Value = durationFlag{f.Value}
		if d, ok := config.ParseDuration(f.DefValue); ok {
			f.DefValue = ShortDuration(d)
		}
	})
	for _, sub := range cmd.Commands() {
		AcceptDays(sub)
	}
}

// durationFlag wraps pflag's duration, whose largest unit is the hour.
type durationFlag struct{ pflag.Value }

func (f durationFlag) Set(s string) error {
	d, ok := config.ParseDuration(s)
	if !ok {
		return errors.New("expected a duration, such as 90m, 12h, or 7d")
	}
	return f.Value.Set(d.String())
}

// ShortDuration formats a duration exactly, as a user would type it, such as 1d for 24h0m0s.
func ShortDuration(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d == 0:
		return "0" // The help omits this default.
	case d%day == 0:
		return fmt.Sprintf("%dd", d/day)
	case d%time.Hour == 0:
		return strings.TrimSuffix(d.String(), "0m0s")
	case d%time.Minute == 0:
		return strings.TrimSuffix(d.String(), "0s")
	}
	return d.String()
}
