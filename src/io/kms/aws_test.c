/* Tests of AWS's host names. They send no request. */
#include <stdlib.h>
#include "base/test.h"
#include "io/kms/kms_int.h"

static bool endpoint_is(const char *region, const char *service, const char *expected)
{
    struct kms kms = { .aws_key = "" };
    struct kms_call c;
    kms_open_call(&c, &kms);
    c.region = region;
    return kms_close_call(&c, strcmp(kms_aws_default_endpoint(&c, service), expected) == 0);
}

TEST(kms_aws_uses_fips_endpoints_on_request)
{
    setenv("AWS_USE_FIPS_ENDPOINT", "True", 1);
    EXPECT(endpoint_is("us-east-2", "kms", "https://kms-fips.us-east-2.amazonaws.com/"));
    EXPECT(endpoint_is("us-east-2", "b.s3", "https://b.s3-fips.us-east-2.amazonaws.com/"));
    EXPECT(endpoint_is("us-east-2", "sts", "https://sts-fips.us-east-2.amazonaws.com/"));
    EXPECT(endpoint_is("us-gov-west-1", "sts", "https://sts.us-gov-west-1.amazonaws.com/"));
    unsetenv("AWS_USE_FIPS_ENDPOINT");
    EXPECT(endpoint_is("us-east-2", "kms", "https://kms.us-east-2.amazonaws.com/"));
}
