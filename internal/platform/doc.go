// Package platform has the small system calls and error numbers that differ between Unix and Windows. Larger
// differences stay beside their users, in files named after the system.
//
// On Windows, package syscall defines most of Unix's error numbers, but no call returns them. Code that compares an
// error with one therefore compiles, and never matches.
package platform
