// Package cluster makes a cluster of some machines that know each other's names and a secret, and
// keeps it one: it forms, machines join it, replace lost ones, and leave.
//
// Open looks at its own data directory and asks the others what they have (decide). Only one machine
// can form a cluster, and only once all of the list have answered. The cluster takes no requests
// before all of them have joined, so a partition in the meantime delays it, and never makes two.
//
// Who belongs to a cluster is stored in it (roster), so every process follows it without a restart. The
// leader takes one step after the other towards it (nextStep). A machine gets a vote once it has
// all records and content, and another one leaves only after that.
package cluster
