module fleet

go 1.27.0
