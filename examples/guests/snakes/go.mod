module snakes

go 1.22
