package deploy

import (
	"os/exec"
	"testing"
)

// Promtool accepts the alerts, and each alert fires only under its condition.
func TestAlerts(t *testing.T) {
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		t.Skip("promtool, of Debian's package prometheus, is not installed")
	}
	for _, args := range [][]string{{"check", "rules", "alerts.yml", "recommended.yml", "distribution.yml"}, {"test", "rules", "alerts_test.yml", "recommended_test.yml", "distribution_test.yml"}} {
		cmd := exec.Command(promtool, args...)
		cmd.Dir = "../../deploy/monitoring"
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("promtool %v: %v\n%s", args, err, out)
		}
	}
}
