# Summarizes the events of "go test -json". It prints all output except that of the tests that
# passed or were left to the step "long", and then the slowest tests.
def id: "\(.Package) \(.Test)";
def pad($width): tostring | " " * ($width - length) + .;

[inputs | fromjson? // {Output: (. + "\n")}] as $events
| (reduce ($events[] | select(.Action == "pass" and .Test) | id) as $id ({}; .[$id] = true)) as $passed
| (reduce ($events[] | select(.Output // "" | contains("this test is long;")) | id) as $id ({}; .[$id] = true)) as $long
| ($events[] | select(.Output and ($passed[id] or $long[id] | not)) | .Output | select(startswith("=== ") or . == "PASS\n" | not)),
  "the slowest tests:\n",
  ([$events[] | select(.Test and .Elapsed)] | sort_by(-.Elapsed) | .[:15][]
    | "\(.Elapsed | floor | pad(5))s  \(.Package | split("/") | last).\(.Test)\n"),
  "\($passed | length) tests and subtests passed\n"
