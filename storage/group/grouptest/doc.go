// Package grouptest tests package group together with the stores that are built on it.
//
// In the directory above, these tests would make Go compile every package that imports group a second time.
package grouptest
