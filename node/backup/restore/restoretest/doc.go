// Package restoretest tests package restore in clusters of real nodes.
//
// In the directory above, these tests would make Go compile every package that imports restore a second time.
package restoretest
