// Package peers connects the members of a cluster with each other, and with nobody else.
//
// All members know a secret, which is in a file. Connections are in TLS 1.3, and either side proves
// that it knows the secret. Names and dates of certificates mean nothing: members are recognized by
// their IDs, and small machines start in 1970.
//
// A [Client] makes requests to a [Server] in HTTP/1.1, each on a connection of its own, so large
// content delays nothing else. A [Network] carries the messages of package consensus, and knows the
// addresses of the members. [Handle] receives them.
package peers
