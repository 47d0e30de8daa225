module json

go 1.26
