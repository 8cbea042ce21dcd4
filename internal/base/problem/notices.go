package problem

import "slices"

// Refused is the kind of problem for requests that used to work, and that keep being refused.
var Refused = Define("requests-refused", Warning)

// AsRefusal marks a problem as a special case of Refused, which an intended change can cause too.
func (p Problem) AsRefusal() Problem {
	p.isRefusal = true
	return p
}

// WithDeadline marks a problem that will make clients fail on a known day. Webhooks get it even if
// it is configured as a notice. Only the problems of a shared Source keep the mark in a cluster.
func (p Problem) WithDeadline() Problem {
	p.hasDeadline = true
	return p
}

// HasDeadline reports whether the problem is from WithDeadline.
func (p Problem) HasDeadline() bool { return p.hasDeadline }

// Demote turns the warnings that have one of the codes into notices. The code of Refused also
// covers its special cases.
func Demote(problems []Problem, codes []string) {
	for i, p := range problems {
		isListed := slices.Contains(codes, p.Code) || p.isRefusal && slices.Contains(codes, Refused.Code)
		if isListed && p.Severity == Warning {
			problems[i] = p.AsNotice()
		}
	}
}
