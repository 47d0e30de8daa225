// Package processtest tests package process in clusters of real nodes.
//
// In the directory above, these tests would make Go compile every package that imports process a second time.
package processtest
