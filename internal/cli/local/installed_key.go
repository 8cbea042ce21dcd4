package local

import (
	"errors"
	"os"
	"regexp"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
)

// InstalledVariables is the EnvironmentFile of the packages' services. Tests change it.
var InstalledVariables = "/etc/default/elliptics-registry"

var awsAssignment = regexp.MustCompile(`(?m)^\s*(AWS_\w+)[ \t]*=(.*)`)

// loadWithServiceKey loads a configuration file. If that is the installed file, and the caller has
// no credentials for its bucket, the process adopts the AWS_* variables of the service. No other
// file gets them, because a copy of the configuration could then take over the backup.
func loadWithServiceKey(file string) (*config.Settings, error) {
	settings, err := config.Load(file)
	if err != nil {
		return settings, err
	}
	if file != InstalledConfig {
		return settings, nil
	}
	if _, err := options.Bucket(settings); !errors.Is(err, s3.ErrNoCredentials) {
		return settings, nil
	}
	text, _ := credentials.ReadText(InstalledVariables) // The command reports a missing key.
	for _, assignment := range awsAssignment.FindAllStringSubmatch(string(text), -1) {
		value := strings.Trim(strings.TrimSpace(assignment[2]), `"'`)
		if err := os.Setenv(assignment[1], value); err != nil {
			return nil, err
		}
	}
	return settings, nil
}
