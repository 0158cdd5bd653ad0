// Package upgrade tests that what earlier versions of lockd have stored opens whole in this one.
//
// The tests with the build tag upgrade build those versions from the history of the repository, and run them as real
// processes. By default they cover a part of the combinations; the soak and -upgrade.all run all of them.
package upgrade
