# Lists the failures in the events of "go test -json", each with the line that best explains it.
# A crash ends a package without failing a test, so the tests that never ended count too.
[inputs | fromjson? | select(.Package)]
| group_by(.Package)[]
| select(any(.Action == "fail"))
| (map(select(.Test)) | group_by(.Test) | map(select(last.Action != "pause" and all(.Action != "pass" and .Action != "skip")))) as $failed
| (if $failed == [] then [.] else $failed[:5] end)[]
| (map(.Output // empty) | add // "") as $output
| [$output | scan("(?:fatal error:|panic:|WARNING: DATA RACE|Error Trace:|Error:)[^\n]*\n?[^\n]*")] as $causes
| "\(first.Package | split("/") | last) \(first.Test // ""): \($causes[0] // $output[-300:] | gsub("\\s+"; " ") | .[:300])"
