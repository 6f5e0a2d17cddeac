/* utf8: kept only for old includes; the UTF-8 functions are in base/text.h. */
#pragma once
#include "base/text.h"
