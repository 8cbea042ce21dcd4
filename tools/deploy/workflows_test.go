package deploy

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	sigsyaml "sigs.k8s.io/yaml"
)

// pinned matches an action that is pinned to a full commit hash, with its version in a comment for
// Dependabot.
var pinned = regexp.MustCompile(`uses: (\./\S+|[\w./-]+@[0-9a-f]{40} # v\d+\.\d+\.\d+)$`)

// workflowFile is a GitHub Actions workflow, with the fields that the tests check.
type workflowFile struct {
	text        string
	Permissions map[string]string `json:"permissions"`
	Jobs        map[string]struct {
		Uses    string `json:"uses"`
		Timeout int    `json:"timeout-minutes"`
		Steps   []struct {
			Uses string         `json:"uses"`
			With map[string]any `json:"with"`
		} `json:"steps"`
	} `json:"jobs"`
}

// readWorkflows returns the project's workflows by file name.
func readWorkflows(t *testing.T) map[string]workflowFile {
	t.Helper()
	files, err := filepath.Glob("../../.github/workflows/*.yml")
	if err != nil || len(files) == 0 {
		t.Fatalf("workflows: %v %v", files, err)
	}
	workflows := make(map[string]workflowFile)
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		workflow := workflowFile{text: string(b)}
		if err := sigsyaml.Unmarshal(b, &workflow); err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		workflows[file] = workflow
	}
	return workflows
}

// Workflows use pinned actions and have no more permissions than they need.
func TestWorkflows(t *testing.T) {
	for file, workflow := range readWorkflows(t) {
		if len(workflow.Permissions) != 1 || workflow.Permissions["contents"] != "read" {
			t.Errorf("%s: permissions %v; a job asks for more itself", file, workflow.Permissions)
		}
		for name, job := range workflow.Jobs {
			if job.Uses == "" && (job.Timeout == 0 || len(job.Steps) == 0) {
				t.Errorf("%s: job %s has no time-out, or nothing to do", file, name)
			}
		}
		for line := range strings.Lines(workflow.text) {
			if line = strings.TrimRight(line, "\n"); strings.Contains(line, "uses: ") && !pinned.MatchString(line) {
				t.Errorf("%s: %s is not pinned by a commit hash", file, strings.TrimSpace(line))
			}
		}
	}
}

// Every step of .ci/run is either required or nightly, and has a job in the matching workflow.
func TestWorkflowsRunEveryStep(t *testing.T) {
	submatches := func(file, pattern string) []string {
		b, err := os.ReadFile("../../" + file)
		if err != nil {
			t.Fatal(err)
		}
		var words []string
		for _, match := range regexp.MustCompile(pattern).FindAllSubmatch(b, -1) {
			words = append(words, strings.Fields(strings.ReplaceAll(string(match[1]), ",", ""))...)
		}
		if len(words) == 0 {
			t.Fatalf("nothing in %s matches %s", file, pattern)
		}
		return words
	}
	var listed []string
	for list, workflow := range map[string]string{"required": "ci.yml", "nightly": "nightly.yml"} {
		steps := submatches(".ci/run", `(?m)^`+list+`=\((.*)\)`)
		if jobs := submatches(".github/workflows/"+workflow, `step: \[(.*)\]`); !slices.Equal(jobs, steps) {
			t.Errorf("%s runs %v, but the %s steps are %v", workflow, jobs, list, steps)
		}
		listed = append(listed, steps...)
	}
	for _, step := range submatches(".ci/run", `(?m)^step_([\w-]+)\(\)`) {
		if !slices.Contains(listed, step) {
			t.Errorf("the step %s is neither required nor nightly", step)
		}
	}
}

// Checks use the Go version in go.mod, and releases use the one in the Dockerfile. Both install its
// latest patch release, because "go-version-file" would leave out Go's security fixes.
func TestWorkflowsUseLatestGoPatch(t *testing.T) {
	version := goVersionIn(t, "go.mod", `(?m)^go (\d+\.\d+)`)
	releaseVersion := goVersionIn(t, "Dockerfile", `golang:(\d+\.\d+)`)

	found := false
	for file, workflow := range readWorkflows(t) {
		for name, job := range workflow.Jobs {
			for _, step := range job.Steps {
				if !strings.HasPrefix(step.Uses, "actions/setup-go@") {
					continue
				}
				found = true
				want := version
				switch {
				case name == "newest-go":
					want = "stable"
				case filepath.Base(file) == "release.yml":
					want = releaseVersion
				}
				if step.With["go-version"] != want || step.With["check-latest"] != true {
					t.Errorf("%s: job %s needs go-version: %q and check-latest: true", file, name, want)
				}
			}
		}
	}
	if !found {
		t.Error("no workflow installs Go")
	}
}

// goVersionIn returns the first submatch of the pattern in a file of the repository.
func goVersionIn(t *testing.T, file, pattern string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("../..", file))
	if err != nil {
		t.Fatal(err)
	}
	match := regexp.MustCompile(pattern).FindSubmatch(text)
	if match == nil {
		t.Fatalf("%s names no Go version", file)
	}
	return string(match[1])
}
