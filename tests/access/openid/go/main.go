// Uploads two objects with the credentials that the SDK finds by itself, and prints the access key after each.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

func main() {
	ctx := context.Background()
	renewAtOnce := config.WithCredentialsCacheOptions(func(it *aws.CredentialsCacheOptions) { it.ExpiryWindow = time.Hour })
	settings, err := config.LoadDefaultConfig(ctx, renewAtOnce)
	check(err)
	client := s3.NewFromConfig(settings)
	for _, key := range []string{"a", "b"} {
		_, err = client.PutObject(ctx, &s3.PutObjectInput{Bucket: aws.String("photos"), Key: &key})
		check(err)
		used, err := settings.Credentials.Retrieve(ctx)
		check(err)
		fmt.Println(used.AccessKeyID)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
