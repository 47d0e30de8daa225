module example.com/neighbour

go 1.26
