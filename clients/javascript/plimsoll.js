// Generated from clients/javascript/src by `bash .ci/run client_bundle`. Do not edit.
var OUTCOME_WINDOW_MS=6e5;var MARGIN_MS=5e3;function timeOf(response){const time=Number(response.headers.
get("plimsoll-time"));return time>0&&time<2**48&&Number.isInteger(time)?time:void 0}var Clock=class{#aheadMs=0;now(){
return Math.max(0,Math.floor(Date.now()+this.#aheadMs))}learn(response){const time=timeOf(response);
if(time!==void 0)this.#aheadMs=time-Date.now()}expiryTest(){const[made,wall,steady]=[this.now(),Date.
now(),performance.now()];const elapsed=()=>Math.max(Date.now()-wall,performance.now()-steady);return time=>time-
elapsed()-made>OUTCOME_WINDOW_MS+MARGIN_MS}};function closable(outer,generate){const control=new AbortController;const abort=()=>{control.abort()};
if(outer?.aborted)abort();outer?.addEventListener("abort",abort,{signal:control.signal});const items=generate(
control.signal);const generator=(async function*(){if(control.signal.aborted)return;try{yield*items}finally{
outer?.removeEventListener("abort",abort)}})();const[close,fail]=[generator.return.bind(generator),generator.
throw.bind(generator)];generator.return=value=>{abort();return close(value)};generator.throw=error=>{
abort();return fail(error)};return generator}var ParseError=class extends Error{constructor(message,options){super(message);this.name="ParseError";
this.type=options.type;this.field=options.field;this.value=options.value;this.line=options.line}};var LF=10;var CR=13;var SPACE=32;var MAX_FIELD_PREFIX_LENGTH=6;function createParser(config2){if(typeof config2===
"function"){throw new TypeError("`config` must be an object, got a function instead. Did you mean `c\
reateParser({onEvent: fn})`?")}const{maxBufferSize,onComment,onError,onEvent,onId,onRetry}=config2;const pendingFragments=[];
let pendingFragmentsLength=0;let bomPrefix="";let id;let data;let eventType;let terminated=false;let skippingLine=false;
let skipNextLineFeed=false;function feed(chunk){if(terminated){throw new Error("Cannot feed parser: \
it was terminated after exceeding the configured max buffer size. Call `reset()` to resume parsing.")}
if(bomPrefix!==void 0){chunk=bomPrefix+chunk;if(chunk===""||chunk==="\xEF"||chunk==="\xEF\xBB"){bomPrefix=
chunk;return}bomPrefix=void 0;chunk=chunk.replace(/^(?:\uFEFF|\xEF\xBB\xBF)/,"")}if(skippingLine||skipNextLineFeed){
chunk=resumeAfterSkip(chunk);if(!chunk){return}}if(!pendingFragments.length){const trailing=processLines(
chunk);if(trailing!==""){storeTrailing(trailing)}checkForBufferOverflow();return}if(chunk.indexOf("\n")===
-1&&chunk.indexOf("\r")===-1){if(pendingFragmentsLength<MAX_FIELD_PREFIX_LENGTH){const head=pendingFragments.
join("")+chunk.slice(0,MAX_FIELD_PREFIX_LENGTH-pendingFragmentsLength);if(!shouldBufferTrailing(head)){
pendingFragments.length=0;pendingFragmentsLength=0;skippingLine=true;return}}pendingFragments.push(chunk);
pendingFragmentsLength+=chunk.length;checkForBufferOverflow();return}pendingFragments.push(chunk);const input=pendingFragments.
join("");pendingFragments.length=0;pendingFragmentsLength=0;storeTrailing(processLines(input));checkForBufferOverflow()}
function resumeAfterSkip(chunk){if(chunk.length===0){return chunk}if(skipNextLineFeed){skipNextLineFeed=
false;return chunk.charCodeAt(0)===LF?chunk.slice(1):chunk}const crIndex=chunk.indexOf("\r");const lfIndex=chunk.
indexOf("\n");const lineEnd=crIndex===-1?lfIndex:lfIndex===-1?crIndex:crIndex<lfIndex?crIndex:lfIndex;
if(lineEnd===-1){return""}if(lineEnd===chunk.length-1&&chunk.charCodeAt(lineEnd)===CR){skippingLine=
false;skipNextLineFeed=true;return""}skippingLine=false;return chunk.slice(lineEnd+(chunk.charCodeAt(
lineEnd)===CR&&chunk.charCodeAt(lineEnd+1)===LF?2:1))}function storeTrailing(trailing){if(!trailing)
return;if(trailing.charCodeAt(trailing.length-1)===CR){skipNextLineFeed=true;parseLine(trailing,0,trailing.
length-1);return}if(shouldBufferTrailing(trailing)){pendingFragments.push(trailing);pendingFragmentsLength=
trailing.length;return}skippingLine=true}function shouldBufferTrailing(trailing){const firstCharCode=trailing.
charCodeAt(0);return firstCharCode===58&&!!onComment||firstCharCode===100&&isPotentialField(trailing,
"data")||firstCharCode===101&&isPotentialField(trailing,"event")||firstCharCode===105&&isPotentialField(
trailing,"id")||firstCharCode===114&&isPotentialField(trailing,"retry")}function checkForBufferOverflow(){
if(terminated)return true;if(maxBufferSize===void 0)return false;if(pendingFragmentsLength+(data?data.
length-1:0)<=maxBufferSize)return false;terminated=true;pendingFragments.length=0;pendingFragmentsLength=
0;id=void 0;data=void 0;eventType=void 0;skippingLine=false;skipNextLineFeed=false;onError===null||onError===
void 0?void 0:onError(new ParseError(`Buffered data exceeded max buffer size of ${maxBufferSize} cha\
racters`,{type:"max-buffer-size-exceeded"}));return true}function processLines(chunk){let searchIndex=0;
if(chunk.indexOf("\r")===-1){let lfIndex2=chunk.indexOf("\n",searchIndex);while(lfIndex2!==-1){if(searchIndex===
lfIndex2){dispatchEvent();searchIndex=lfIndex2+1;lfIndex2=chunk.indexOf("\n",searchIndex);continue}const firstCharCode=chunk.
charCodeAt(searchIndex);if(isDataPrefix(chunk,searchIndex,firstCharCode)){const valueStart=chunk.charCodeAt(
searchIndex+5)===SPACE?searchIndex+6:searchIndex+5;const value=chunk.slice(valueStart,lfIndex2);if(data===
void 0&&chunk.charCodeAt(lfIndex2+1)===LF){dispatchEvent(value);searchIndex=lfIndex2+2;lfIndex2=chunk.
indexOf("\n",searchIndex);continue}appendData(value)}else if(isEventPrefix(chunk,searchIndex,firstCharCode)){
eventType=chunk.slice(chunk.charCodeAt(searchIndex+6)===SPACE?searchIndex+7:searchIndex+6,lfIndex2)||
void 0}else{parseLine(chunk,searchIndex,lfIndex2)}if(checkForBufferOverflow())return"";searchIndex=lfIndex2+
1;lfIndex2=chunk.indexOf("\n",searchIndex)}return chunk.slice(searchIndex)}let crIndex=chunk.indexOf(
"\r",searchIndex);let lfIndex=chunk.indexOf("\n",searchIndex);while(searchIndex<chunk.length){let lineEnd=-1;
if(crIndex!==-1&&lfIndex!==-1){lineEnd=crIndex<lfIndex?crIndex:lfIndex}else if(crIndex!==-1){if(crIndex===
chunk.length-1){lineEnd=-1}else{lineEnd=crIndex}}else if(lfIndex!==-1){lineEnd=lfIndex}if(lineEnd===
-1){break}parseLine(chunk,searchIndex,lineEnd);if(checkForBufferOverflow())return"";searchIndex=lineEnd+
1;if(chunk.charCodeAt(searchIndex-1)===CR&&chunk.charCodeAt(searchIndex)===LF){searchIndex++}if(crIndex!==
-1&&crIndex<searchIndex){crIndex=chunk.indexOf("\r",searchIndex)}if(lfIndex!==-1&&lfIndex<searchIndex){
lfIndex=chunk.indexOf("\n",searchIndex)}}return chunk.slice(searchIndex)}function parseLine(chunk,start,end){
if(start===end){dispatchEvent();return}const firstCharCode=chunk.charCodeAt(start);if(isDataPrefix(chunk,
start,firstCharCode)){const valueStart=chunk.charCodeAt(start+5)===SPACE?start+6:start+5;appendData(
chunk.slice(valueStart,end));return}if(isEventPrefix(chunk,start,firstCharCode)){eventType=chunk.slice(
chunk.charCodeAt(start+6)===SPACE?start+7:start+6,end)||void 0;return}if(firstCharCode===105&&chunk.
charCodeAt(start+1)===100&&chunk.charCodeAt(start+2)===58){const value2=chunk.slice(chunk.charCodeAt(
start+3)===SPACE?start+4:start+3,end);if(!value2.includes("\0"))id=value2;return}if(firstCharCode===
58){if(onComment){const line2=chunk.slice(start,end);onComment(line2.slice(chunk.charCodeAt(start+1)===
SPACE?2:1))}return}const line=chunk.slice(start,end);const fieldSeparatorIndex=line.indexOf(":");if(fieldSeparatorIndex===
-1){processField(line,"",line);return}const field=line.slice(0,fieldSeparatorIndex);const offset=line.
charCodeAt(fieldSeparatorIndex+1)===SPACE?2:1;const value=line.slice(fieldSeparatorIndex+offset);processField(
field,value,line)}function appendData(value){if(maxBufferSize===void 0){data=data===void 0?value:data+
"\n"+value;return}const prefix=data!==null&&data!==void 0?data:"";data=prefix+(prefix.length+value.length<=
maxBufferSize?[value,"\n"].join(""):value+"\n")}function processField(field,value,line){switch(field){case"\
event":eventType=value||void 0;break;case"data":appendData(value);break;case"id":if(!value.includes(
"\0"))id=value;break;case"retry":if(/^\d+$/.test(value)){onRetry===null||onRetry===void 0?void 0:onRetry(
parseInt(value,10))}else{onError===null||onError===void 0?void 0:onError(new ParseError(`Invalid \`re\
try\` value: "${value}"`,{type:"invalid-retry",value,line}))}break;default:onError===null||onError===
void 0?void 0:onError(new ParseError(`Unknown field "${field.length>20?`${field.slice(0,20)}\u2026`:
field}"`,{type:"unknown-field",field,value,line}));break}}function dispatchEvent(payload=maxBufferSize===
void 0||data===void 0?data:data.slice(0,-1)){const eventId=id;const event=eventType;id=void 0;data=void 0;
eventType=void 0;if(eventId!==void 0){onId===null||onId===void 0?void 0:onId(eventId)}if(payload!==void 0){
onEvent===null||onEvent===void 0?void 0:onEvent({id:eventId,event,data:payload})}}function reset(options={}){
if(options.consume&&pendingFragments.length>0){const incompleteLine=pendingFragments.join("");parseLine(
incompleteLine,0,incompleteLine.length)}bomPrefix="";id=void 0;data=void 0;eventType=void 0;pendingFragments.
length=0;pendingFragmentsLength=0;terminated=false;skippingLine=false;skipNextLineFeed=false}return{
feed,reset}}function isDataPrefix(chunk,i,firstCharCode){return firstCharCode===100&&chunk.charCodeAt(
i+1)===97&&chunk.charCodeAt(i+2)===116&&chunk.charCodeAt(i+3)===97&&chunk.charCodeAt(i+4)===58}function isEventPrefix(chunk,i,firstCharCode){
return firstCharCode===101&&chunk.charCodeAt(i+1)===118&&chunk.charCodeAt(i+2)===101&&chunk.charCodeAt(
i+3)===110&&chunk.charCodeAt(i+4)===116&&chunk.charCodeAt(i+5)===58}function isPotentialField(line,field){
let i=1;while(i<line.length&&i<field.length){if(line.charCodeAt(i)!==field.charCodeAt(i)){return false}
i++}return line.length<=field.length||line.charCodeAt(field.length)===58}var SILENCE_MAX_MS=7e3;var EventReader=class _EventReader{#reader;#decoder=new TextDecoder;#events=[];#parser=createParser(
{onId:id=>this.#events.push({id}),onEvent:event=>{if(event.id!==void 0)this.#events.pop();this.#events.
push(event)}});constructor(response){this.#reader=response.body?.getReader()}static async open(response){
const reader=new _EventReader(response);if(await reader.#fill())return reader;throw new Error(`${response.
url} sent no event`)}async*events(signal){signal.addEventListener("abort",this.close);try{do{for(const event of this.#events.
splice(0)){if(signal.aborted)return;yield event}}while(!signal.aborted&&await this.#fill())}finally{
signal.removeEventListener("abort",this.close);this.close()}}close=()=>void this.#reader?.cancel().catch(
()=>void 0);async#fill(){while(this.#events.length===0){const timer=setTimeout(this.close,SILENCE_MAX_MS);
const chunk=await this.#reader?.read().catch(()=>void 0);clearTimeout(timer);if(!chunk||chunk.done)return false;
this.#parser.feed(this.#decoder.decode(chunk.value,{stream:true}))}return true}};function isInteger(value){return INTEGER_REGEX.test(value)}var INTEGER_REGEX=/^-?[0-9]+$/;function isNumber(value){
return NUMBER_REGEX.test(value)}var NUMBER_REGEX=/^-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?$/;function isSafeNumber(value,config2){
if(isInteger(value)){return Number.isSafeInteger(Number.parseInt(value,10))}const num=Number.parseFloat(
value);if(Number.isInteger(num)&&!Number.isSafeInteger(num)){return false}const parsed=String(num);if(value===
parsed){return true}const valueDigits=extractSignificantDigits(value);const parsedDigits=extractSignificantDigits(
parsed);if(valueDigits===parsedDigits){return true}if(config2?.approx===true){const requiredDigits=14;
if(parsedDigits.length>=requiredDigits&&valueDigits.startsWith(parsedDigits.substring(0,requiredDigits))){
return true}}return false}var UnsafeNumberReason=(function(UnsafeNumberReason2){UnsafeNumberReason2["\
underflow"]="underflow";UnsafeNumberReason2["overflow"]="overflow";UnsafeNumberReason2["truncate_int\
eger"]="truncate_integer";UnsafeNumberReason2["truncate_float"]="truncate_float";return UnsafeNumberReason2})(
{});function getUnsafeNumberReason(value){if(isSafeNumber(value,{approx:false})){return void 0}if(isInteger(
value)){return UnsafeNumberReason.truncate_integer}const num=Number.parseFloat(value);if(!Number.isFinite(
num)){return UnsafeNumberReason.overflow}if(num===0){return UnsafeNumberReason.underflow}return UnsafeNumberReason.
truncate_float}function extractSignificantDigits(value){const{start,end}=getSignificantDigitRange(value);const digits=value.
substring(start,end);const dot=digits.indexOf(".");if(dot===-1){return digits}return digits.substring(
0,dot)+digits.substring(dot+1)}function getSignificantDigitRange(value){let start=0;if(value[0]==="-"){
start++}while(value[start]==="0"||value[start]==="."){start++}let end=value.lastIndexOf("e");if(end===
-1){end=value.lastIndexOf("E")}if(end===-1){end=value.length}while((value[end-1]==="0"||value[end-1]===
".")&&end>start){end--}return{start,end}}var losslessNumberMarker=Symbol.for("lossless-json.LosslessNumber");var LosslessNumber=class{value;isLosslessNumber=true;get[losslessNumberMarker](){
return true}constructor(value){if(!isNumber(value)){throw new Error(`Invalid number (value: "${value}\
")`)}this.value=value}valueOf(){const unsafeReason=getUnsafeNumberReason(this.value);if(unsafeReason===
void 0||unsafeReason===UnsafeNumberReason.truncate_float){return Number.parseFloat(this.value)}if(isInteger(
this.value)){return BigInt(this.value)}throw new Error(`Cannot safely convert to number: the value '${this.
value}' would ${unsafeReason} and become ${Number.parseFloat(this.value)}`)}toString(){return this.value}};
function isLosslessNumber(value){return value!==null&&typeof value==="object"&&value[losslessNumberMarker]===
true}function parseLosslessNumber(value){return new LosslessNumber(value)}function revive(json,reviver){return reviveValue({"":json},"",json,reviver)}function reviveValue(context,key,value,reviver){
if(Array.isArray(value)){return reviver.call(context,key,reviveArray(value,reviver))}if(value&&typeof value===
"object"&&!isLosslessNumber(value)){return reviver.call(context,key,reviveObject(value,reviver))}return reviver.
call(context,key,value)}function reviveObject(object,reviver){for(const key of Object.keys(object)){
const value=reviveValue(object,key,object[key],reviver);if(value!==void 0){object[key]=value}else{delete object[key]}}
return object}function reviveArray(array,reviver){for(let i=0;i<array.length;i++){const value=reviveValue(
array,String(i),array[i],reviver);if(value===void 0){delete array[i]}else{array[i]=value}}return array}function parse(text,reviver,options){const optionsObj=typeof options==="function"?{parseNumber:options}:
options;const parseNumber2=optionsObj?.parseNumber??parseLosslessNumber;const onDuplicateKey=optionsObj?.
onDuplicateKey??throwDuplicateKey;let i=0;const value=parseValue();expectValue(value);expectEndOfInput();
return reviver?revive(value,reviver):value;function parseObject(){if(text.charCodeAt(i)===codeOpeningBrace){
i++;skipWhitespace();const object={};let initial=true;while(i<text.length&&text.charCodeAt(i)!==codeClosingBrace){
if(!initial){eatComma();skipWhitespace()}else{initial=false}const start=i;const key=parseString();if(key===
void 0){throwObjectKeyExpected();return}skipWhitespace();eatColon();const value2=parseValue();if(value2===
void 0){throwObjectValueExpected();return}if(Object.prototype.hasOwnProperty.call(object,key)&&!isDeepEqual(
value2,object[key])){const returnedValue=onDuplicateKey({key,position:start+1,oldValue:object[key],newValue:value2});
if(returnedValue!==void 0){setObjectKey(object,key,returnedValue)}}else{setObjectKey(object,key,value2)}}
if(text.charCodeAt(i)!==codeClosingBrace){throwObjectKeyOrEndExpected()}i++;return object}}function parseArray(){
if(text.charCodeAt(i)===codeOpeningBracket){i++;skipWhitespace();const array=[];let initial=true;while(i<
text.length&&text.charCodeAt(i)!==codeClosingBracket){if(!initial){eatComma()}else{initial=false}const value2=parseValue();
expectArrayItem(value2);array.push(value2)}if(text.charCodeAt(i)!==codeClosingBracket){throwArrayItemOrEndExpected()}
i++;return array}}function parseValue(){skipWhitespace();const value2=parseString()??parseNumeric()??
parseObject()??parseArray()??parseKeyword("true",true)??parseKeyword("false",false)??parseKeyword("n\
ull",null);skipWhitespace();return value2}function parseKeyword(name,value2){if(text.slice(i,i+name.
length)===name){i+=name.length;return value2}}function skipWhitespace(){while(isWhitespace(text.charCodeAt(
i))){i++}}function parseString(){if(text.charCodeAt(i)===codeDoubleQuote){i++;let result="";while(i<
text.length&&text.charCodeAt(i)!==codeDoubleQuote){if(text.charCodeAt(i)===codeBackslash){const char=text[i+
1];const escapeChar=escapeCharacters[char];if(escapeChar!==void 0){result+=escapeChar;i++}else if(char===
"u"){if(isHex(text.charCodeAt(i+2))&&isHex(text.charCodeAt(i+3))&&isHex(text.charCodeAt(i+4))&&isHex(
text.charCodeAt(i+5))){result+=String.fromCharCode(Number.parseInt(text.slice(i+2,i+6),16));i+=5}else{
throwInvalidUnicodeCharacter(i)}}else{throwInvalidEscapeCharacter(i)}}else{if(isValidStringCharacter(
text.charCodeAt(i))){result+=text[i]}else{throwInvalidCharacter(text[i])}}i++}expectEndOfString();i++;
return result}}function parseNumeric(){const start=i;if(text.charCodeAt(i)===codeMinus){i++;expectDigit(
start)}if(text.charCodeAt(i)===codeZero){i++}else if(isNonZeroDigit(text.charCodeAt(i))){i++;while(isDigit(
text.charCodeAt(i))){i++}}else{return void 0}if(text.charCodeAt(i)===codeDot){i++;expectDigit(start);
while(isDigit(text.charCodeAt(i))){i++}}if(text.charCodeAt(i)===codeLowercaseE||text.charCodeAt(i)===
codeUppercaseE){i++;if(text.charCodeAt(i)===codeMinus||text.charCodeAt(i)===codePlus){i++}expectDigit(
start);while(isDigit(text.charCodeAt(i))){i++}}if(i>start){return parseNumber2(text.slice(start,i))}}
function eatComma(){if(text.charCodeAt(i)!==codeComma){throw new SyntaxError(`Comma ',' expected aft\
er value ${gotAt()}`)}i++}function eatColon(){if(text.charCodeAt(i)!==codeColon){throw new SyntaxError(
`Colon ':' expected after property name ${gotAt()}`)}i++}function expectValue(value2){if(value2===void 0){
throw new SyntaxError(`JSON value expected ${gotAt()}`)}}function expectArrayItem(value2){if(value2===
void 0){throw new SyntaxError(`Array item expected ${gotAt()}`)}}function expectEndOfInput(){if(i<text.
length){throw new SyntaxError(`Expected end of input ${gotAt()}`)}}function expectDigit(start){if(!isDigit(
text.charCodeAt(i))){const numSoFar=text.slice(start,i);throw new SyntaxError(`Invalid number '${numSoFar}\
', expecting a digit ${gotAt()}`)}}function expectEndOfString(){if(text.charCodeAt(i)!==codeDoubleQuote){
throw new SyntaxError(`End of string '"' expected ${gotAt()}`)}}function throwObjectKeyExpected(){throw new SyntaxError(
`Quoted object key expected ${gotAt()}`)}function throwDuplicateKey({key,position}){throw new SyntaxError(
`Duplicate key '${key}' encountered at position ${position}`)}function throwObjectKeyOrEndExpected(){
throw new SyntaxError(`Quoted object key or end of object '}' expected ${gotAt()}`)}function throwArrayItemOrEndExpected(){
throw new SyntaxError(`Array item or end of array ']' expected ${gotAt()}`)}function throwInvalidCharacter(char){
throw new SyntaxError(`Invalid character '${char}' ${pos()}`)}function throwInvalidEscapeCharacter(start){
const chars=text.slice(start,start+2);throw new SyntaxError(`Invalid escape character '${chars}' ${pos()}`)}
function throwObjectValueExpected(){throw new SyntaxError(`Object value expected after ':' ${pos()}`)}
function throwInvalidUnicodeCharacter(start){const chars=text.slice(start,start+6);throw new SyntaxError(
`Invalid unicode character '${chars}' ${pos()}`)}function pos(){return`at position ${i}`}function got(){
return i<text.length?`but got '${text[i]}'`:"but reached end of input"}function gotAt(){return`${got()}\
 ${pos()}`}}function setObjectKey(object,key,value){if(key==="__proto__"){Object.defineProperty(object,
key,{value,writable:true,enumerable:true,configurable:true})}else{object[key]=value}}function isWhitespace(code){
return code===codeSpace||code===codeNewline||code===codeTab||code===codeReturn}function isHex(code){
return code>=codeZero&&code<=codeNine||code>=codeUppercaseA&&code<=codeUppercaseF||code>=codeLowercaseA&&
code<=codeLowercaseF}function isDigit(code){return code>=codeZero&&code<=codeNine}function isNonZeroDigit(code){
return code>=codeOne&&code<=codeNine}function isValidStringCharacter(code){return code>=32&&code<=1114111}
function isDeepEqual(a,b){if(a===b){return true}if(Array.isArray(a)&&Array.isArray(b)){return a.length===
b.length&&a.every((item,index)=>isDeepEqual(item,b[index]))}if(isObject(a)&&isObject(b)){const keys=[
...new Set([...Object.keys(a),...Object.keys(b)])];return keys.every(key=>isDeepEqual(a[key],b[key]))}
return false}function isObject(value){return typeof value==="object"&&value!==null}var escapeCharacters={
'"':'"',"\\":"\\","/":"/",b:"\b",f:"\f",n:"\n",r:"\r",t:"	"};var codeBackslash=92;var codeOpeningBrace=123;
var codeClosingBrace=125;var codeOpeningBracket=91;var codeClosingBracket=93;var codeSpace=32;var codeNewline=10;
var codeTab=9;var codeReturn=13;var codeDoubleQuote=34;var codePlus=43;var codeMinus=45;var codeZero=48;
var codeOne=49;var codeNine=57;var codeComma=44;var codeDot=46;var codeColon=58;var codeUppercaseA=65;
var codeLowercaseA=97;var codeUppercaseE=69;var codeLowercaseE=101;var codeUppercaseF=70;var codeLowercaseF=102;function stringify(value,replacer,space,numberStringifiers){const resolvedSpace=resolveSpace(space);
const replacedValue=typeof replacer==="function"?replacer.call({"":value},"",value):value;return stringifyValue(
replacedValue,"");function stringifyValue(value2,indent){if(Array.isArray(numberStringifiers)){const stringifier=numberStringifiers.
find(item=>item.test(value2));if(stringifier){const str=stringifier.stringify(value2);if(typeof str!==
"string"||!isNumber(str)){throw new Error(`Invalid JSON number: output of a number stringifier must \
be a string containing a JSON number (output: ${str})`)}return str}}if(typeof value2==="string"){return JSON.
stringify(value2)}if(typeof value2==="number"){return Number.isFinite(value2)?String(value2):"null"}
if(typeof value2==="boolean"){return value2?"true":"false"}if(value2===null){return"null"}if(value2 instanceof
Date||value2 instanceof Boolean||value2 instanceof Number||value2 instanceof String){return JSON.stringify(
value2)}if(isLosslessNumber(value2)){return value2.toString()}if(typeof value2==="bigint"){return value2.
toString()}if(Array.isArray(value2)){return stringifyArray(value2,indent)}if(value2&&typeof value2===
"object"){return stringifyObject(value2,indent)}return void 0}function stringifyArray(array,indent){
if(array.length===0){return"[]"}const childIndent=resolvedSpace?indent+resolvedSpace:void 0;let str=resolvedSpace?
"[\n":"[";for(let i=0;i<array.length;i++){const item=typeof replacer==="function"?replacer.call(array,
String(i),array[i]):array[i];if(resolvedSpace){str+=childIndent}if(typeof item!=="undefined"&&typeof item!==
"function"){const serialized=stringifyValue(item,childIndent);str+=serialized===void 0?"null":serialized}else{
str+="null"}if(i<array.length-1){str+=resolvedSpace?",\n":","}}str+=resolvedSpace?`
${indent}]`:"]";return str}function stringifyObject(object,indent){if(typeof object.toJSON==="functi\
on"){return stringifyValue(object.toJSON(),indent)}const keys=Array.isArray(replacer)?[...new Set(replacer.
map(String))]:Object.keys(object);if(keys.length===0){return"{}"}const childIndent=resolvedSpace?indent+
resolvedSpace:void 0;let first=true;let str=resolvedSpace?"{\n":"{";for(const key of keys){const value2=typeof replacer===
"function"?replacer.call(object,key,object[key]):object[key];if(includeProperty(key,value2)){const serialized=stringifyValue(
value2,childIndent);if(serialized===void 0){continue}if(first){first=false}else{str+=resolvedSpace?"\
,\n":","}const keyStr=JSON.stringify(key);str+=resolvedSpace?`${childIndent+keyStr}: `:`${keyStr}:`;
str+=serialized}}str+=resolvedSpace?`
${indent}}`:"}";return str}function includeProperty(_key,value2){return typeof value2!=="undefined"&&
typeof value2!=="function"&&typeof value2!=="symbol"}}var MAX_SPACE_LENGTH=10;function resolveSpace(space){
if(typeof space==="number"){const count=Math.min(Math.trunc(space),MAX_SPACE_LENGTH);return count>=1?
" ".repeat(count):void 0}if(typeof space==="string"&&space!==""){return space.slice(0,MAX_SPACE_LENGTH)}
return void 0}function hex(bytes){return Array.from(bytes,byte=>byte.toString(16).padStart(2,"0")).join("")}function parseNumber(text){
const number=Number(text);return Number.isSafeInteger(number)||/[.e]/i.test(text)?number:BigInt(text)}
function parse2(text){return/(?:^|[\s:,[])-?\d{16}/.test(text)?parse(text,null,parseNumber):JSON.parse(
text)}function stringify2(value){return stringify(value,(name,item)=>{if(item instanceof Uint8Array)
return{hex:hex(item)};const what=formless(item);if(what===void 0)return item;throw new TypeError(`${name?
`\`${name}\``:"the value"} is ${what}, which has no form in JSON; nothing was sent`)})}function formless(item){
if(typeof item==="number")return Number.isFinite(item)?void 0:String(item);if(typeof item==="functio\
n"||typeof item==="symbol")return`a ${typeof item}`;if(typeof item!=="object"||item===null||Array.isArray(
item))return void 0;if(item instanceof Date)return Number.isNaN(item.getTime())?"an invalid Date":void 0;
if(item instanceof Number||item instanceof String||item instanceof Boolean)return formless(item.valueOf());
const kind=Object.prototype.toString.call(item).slice("[object ".length,-1);return kind==="Object"||
"toJSON"in item?void 0:`of type ${kind}`}var NO_ROUTE=[302,303,307,404,405,421];var unrouted=new WeakSet;function objectOf(text){try{const answer=parse2(
text);return typeof answer==="object"&&answer!==null?answer:void 0}catch{return void 0}}async function failureOf(response){
const text=await response.text();const answer=objectOf(text);const reason=`HTTP ${String(response.status)}\
: ${JSON.stringify(text.slice(0,200))}`;const failed=new Failed(response.status,answer??{reason});if(NO_ROUTE.
includes(response.status)&&answer?.reason===void 0)unrouted.add(failed);return failed}function isUnrouted(failed){
return unrouted.has(failed)}async function expectJson(response,field){if(!response.ok)throw await failureOf(
response);const answer=objectOf(await response.text());if(answer&&field in answer)return answer;throw new Failed(
null,{reason:`invalid response from ${response.url}`})}async function valueOf(response){const{headers}=response;
const mayBeHidden=response.type==="cors"&&headers.get("content-type")==="application/octet-stream";if(headers.
has("plimsoll-at")||mayBeHidden)return new Uint8Array(await response.arrayBuffer());await response.body?.
cancel();throw new Failed(null,{reason:`invalid response from ${response.url}`})}function isFinal(error){
if(!(error instanceof Failed)||error.status===null||isUnrouted(error))return false;if(error.status===
500)return"outcome"in error.answer;return error.status<500&&error.status!==408&&error.status!==429}function isUnsent(cause){
if(cause instanceof AggregateError)return cause.errors.every(isUnsent);const{syscall,code}=cause??{};
const handshake=/CERT|^UNABLE_TO_VERIFY_LEAF_SIGNATURE$|^UND_ERR_CONNECT_TIMEOUT$/;return syscall===
"connect"||syscall==="getaddrinfo"||handshake.test(code??"")}function hadNoEffect(error){if(!(error instanceof
Failed))return error instanceof Error&&isUnsent(error.cause);const{outcome}=error.answer;if(outcome===
"aborted")return!error.message.startsWith("the transaction id has expired");const status=error.status??
0;return outcome==="refused"||outcome===void 0&&status>=400&&status<500}function isFromFuture(error){
const isAborted=error instanceof Failed&&error.answer.outcome==="aborted";return isAborted&&error.message.
startsWith("the transaction id was created")}var FEED_HEDGE_MIN_MS=2e3;var PAUSE_MIN_MS=5;var PAUSE_MAX_MS=200;async function*batches(source,mark,closed){
let[continues,pause]=[false,PAUSE_MIN_MS];const acknowledge=async applied=>{[mark,continues]=[applied,
true];for(;;){try{await source.post("acknowledge",{mark});return}catch(error){if(isFinal(error)||closed.
aborted)throw error}}};for(let hasBegun=false;!closed.aborted;hasBegun=true){const after=mark;const answer=await source.
post("next",{mark,continues},closed).catch(error=>{if(!closed.aborted&&(!hasBegun||isFinal(error)))throw error});
if(!answer)continue;const{batch}=answer;continues=answer.continues;if(!batch){await new Promise(resolve=>setTimeout(
resolve,pause));pause=Math.min(2*pause,PAUSE_MAX_MS);continue}pause=PAUSE_MIN_MS;const entries=batch.
rows.map(entry=>source.decode(entry));yield{rows:entries.filter(([,row])=>row!==void 0),deleted:entries.
filter(([,row])=>row===void 0).map(([key])=>key),mark:batch.mark,startsOver:batch.starts_over,follows:stored=>(stored??
null)===after,acknowledge:()=>acknowledge(batch.mark)}}}var HEDGE_MIN_MS=200;var BACKOFF_MIN_MS=20;var BACKOFF_MAX_MS=250;var STREAM_BACKOFF_MAX_MS=2e3;var Racer=class{#latencies=new Array(
16).fill(0);#hedgeMs(deadlineMs,least){const usual=[...this.#latencies].sort((a,b)=>b-a)[3]??0;return Math.
max(HEDGE_MIN_MS,Math.min(Math.max(least,2*usual),deadlineMs/4))}async run({nodes,deadlineMs,attempt,
isFinal:isFinal2,timedOut,closed,hedgeMinMs}){let nextStart=performance.now();const end=nextStart+deadlineMs;
const hedge=this.#hedgeMs(deadlineMs,hedgeMinMs);const targets=nodes.map(node=>({node,due:nextStart,
backoff:BACKOFF_MIN_MS,open:0}));const running=new Set;const decided=[];let last;let wake;const onClosed=()=>{
for(const control of running)control.abort();wake?.()};closed?.addEventListener("abort",onClosed);const start=async(target,began)=>{
const control=new AbortController;running.add(control);target.due=began+hedge*3**++target.open;nextStart=
began+hedge;const ended={node:target.node,began,control,result:attempt(target.node,control.signal)};
try{await ended.result;decided.unshift(ended)}catch(error){if(isFinal2(error))decided.push(ended);running.
delete(control);last=error;nextStart=performance.now();target.open--;target.due=nextStart+target.backoff*
(1+Math.random())/2;target.backoff=Math.min(2*target.backoff,closed?STREAM_BACKOFF_MAX_MS:BACKOFF_MAX_MS)}
wake?.()};try{for(;;){const now=performance.now();const[winner]=decided;if(winner){running.delete(winner.
control);nodes.push(...nodes.splice(0,nodes.indexOf(winner.node)));this.#latencies.shift();this.#latencies.
push(now-winner.began);return await winner.result}if(!(now<end)||closed?.aborted)throw timedOut(last);
const target=targets.reduce((best,other)=>other.due<best.due?other:best);const due=Math.max(nextStart,
target.due);if(due<=now)void start(target,now);await new Promise(resolve=>{const timer=setTimeout(resolve,
Math.min(Math.max(due,nextStart),end)-now);wake=()=>{clearTimeout(timer);resolve()}})}}finally{closed?.
removeEventListener("abort",onClosed);for(const control of running)control.abort()}}};var Subscription=class{item;update={output:void 0,error:void 0,at:void 0,isConnected:false};failure;hasEnded=false;result;eventLength=0;#notify;constructor(name,args,notify){
const text=stringify2(args)??"{}";this.item=`{"query":${JSON.stringify(name)},"arguments":${text}}`;
this.#notify=notify}get weight(){return this.item.length+this.eventLength}onResult(said){const error=said.
outcome==="aborted"?new Aborted(409,said):void 0;const result=stringify2([said.output,said.reason,said.
detail]);if(this.update.isConnected&&result===this.result)return;this.result=result;this.#publish({output:said.
output,error,at:said.at,isConnected:true})}onFailure(failure){this.failure=failure;this.hasEnded=isFinal(
failure);const isKnown=!this.update.isConnected&&this.update.error!==void 0;if(this.hasEnded||!isKnown)
this.#publish({...this.update,error:failure,isConnected:false})}#publish(update){this.update=update;
try{this.#notify()}catch(error){queueMicrotask(()=>{throw error})}}};var LIST_LENGTH_MAX=1e3;var LIST_CHARACTERS_MAX=1<<20;var SHRINK_AFTER_MS=1e3;var STARTING_MS=1e3;var PAUSE_MAX_MS2={
allFailed:2e3,someServed:3e4};var REFUSALS_MAX=3;var Stream=class{credit=0;#link;#pool;#list=new Set;#characters=0;#weight=0;#stopped={
count:0,weight:0};#control;#unanswered=new Set;#progressAt=0;#reopenAt=Infinity;#timer;#pauseMs=0;#failedAt=-Infinity;#failed=new Set;#refusals=0;constructor(link,pool){
this.#link=link;this.#pool=pool}get size(){return this.#list.size}get weight(){return this.#weight}get isDue(){
return this.#reopenAt<=performance.now()}hasRoomFor({item}){return this.#fits(1,item.length)}canAbsorb(other){
return other!==this&&this.#fits(other.size,other.#characters)}#fits(count,characters){return this.size+
count<=LIST_LENGTH_MAX&&this.#characters+characters<=LIST_CHARACTERS_MAX}add(subscription){this.#enlist(
subscription);this.reopen()}#enlist(subscription){this.#list.add(subscription);this.#characters+=subscription.
item.length;this.#weight+=subscription.weight}absorb(other){for(const subscription of other.#list){if(!subscription.
hasEnded)this.#enlist(subscription)}other.#list.clear();other.#close();this.reopen()}remove(subscription){
if(!this.#list.delete(subscription))return false;this.#characters-=subscription.item.length;this.#weight-=
subscription.weight;this.#unanswered.delete(subscription);if(this.#list.size===0)this.#close();else if(subscription.
hasEnded)this.#reopenIn(Infinity);else{this.#stopped.count++;this.#waste(subscription.weight)}return true}#waste(weight){
this.#stopped.weight+=weight;const isWorthwhile=2*this.#stopped.weight>=this.#weight||this.#stopped.
count>=this.size;this.#reopenIn(isWorthwhile?SHRINK_AFTER_MS:Infinity)}shrink(){if(this.#stopped.count>
0)this.#reopenIn(SHRINK_AFTER_MS)}reopen(){this.#reopenIn(0)}#close(){this.#control?.abort();this.#reopenAt=
Infinity;clearTimeout(this.#timer)}#reopenIn(delayMs){const now=performance.now();this.#reopenAt=Math.
min(this.#reopenAt,now+delayMs);clearTimeout(this.#timer);if(this.#reopenAt===Infinity||this.#list.size===
0)return;const at=Math.max(this.#reopenAt,this.#unanswered.size>0?this.#progressAt+STARTING_MS:0);this.#timer=
setTimeout(()=>void this.#open(),Math.max(0,at-now))}async#open(){this.#close();const{signal}=this.#control=
new AbortController;const list=[...this.#list];[this.#unanswered,this.#progressAt,this.#failed]=[new Set(
list),performance.now(),new Set];this.#stopped={count:0,weight:0};this.#refusals=0;const body=`{"sub\
scriptions":[${list.map(({item})=>item).join()}]}`;try{const{node,reader}=await this.#link.race((node2,attempt)=>this.#connect(
node2,body,attempt),signal);await this.#read(node,reader,list,signal)}catch(error){this.#fail(list,this.#link.
failure(error),signal)}}async#connect(node,body,signal){try{const headers={"Content-Type":"applicati\
on/json"};const response=await this.#link.fetch(node+"/v1/live",{method:"POST",body,headers,signal});
if(!response.ok)throw await failureOf(response);return{node,reader:await EventReader.open(response)}}catch(error){
if(!signal.aborted&&!isFinal(error))this.#onAttemptFailed(this.#link.failure(error));throw error}}#onAttemptFailed(failure){
for(const subscription of this.#list){if(subscription.update.isConnected)subscription.onFailure(failure);else
subscription.failure=failure}const isRefusal=failure.status===503||failure.status===429;if(isRefusal&&
++this.#refusals>=REFUSALS_MAX)this.#pool.onStreamRefused(this)}async#read(node,reader,list,signal){
let failure=new Failed(null,{reason:`the connection to ${node} was lost`});for await(const{event,data}of reader.
events(signal)){if(!data)continue;const said=parse2(data);if(event==="end"){failure=new Failed(said.
status??null,said);break}const subscription=list[said.subscription??-1];if(!subscription)continue;if(!this.#list.
has(subscription)){this.#waste(data.length);continue}if(said.status!==void 0){const refusal=new Failed(
said.status,said);this.#fail([subscription],refusal,signal,node);if(!isFinal(refusal))this.#pool.onSubscriptionRefused();
continue}this.#weight+=data.length-subscription.eventLength;subscription.eventLength=data.length;if(this.#unanswered.
delete(subscription)){this.#progressAt=performance.now();this.#reopenIn(Infinity)}subscription.onResult(
said)}if(!signal.aborted&&!isFinal(failure))this.#link.leave(node);throw failure}#fail(subscriptions,failure,signal,node){
if(signal.aborted)return;const isFirst=this.#failed.size===0;for(const subscription of subscriptions){
if(!this.#list.has(subscription)||this.#failed.has(subscription))continue;if(!isFinal(failure))this.#failed.
add(subscription);this.#unanswered.delete(subscription);subscription.onFailure(failure);if(subscription.
hasEnded)this.remove(subscription)}if(isFinal(failure))return;if(node!==void 0)this.#link.leave(node);
this.#reopenIn(this.#nextPauseMs(isFirst)*(1+Math.random())/2)}#nextPauseMs(isNewConnection){const now=performance.
now();if(now-this.#failedAt>2*PAUSE_MAX_MS2.someServed)this.#pauseMs=BACKOFF_MIN_MS;else if(isNewConnection)
this.#pauseMs=Math.min(2*this.#pauseMs,PAUSE_MAX_MS2.someServed);this.#failedAt=now;const isAnyServed=[
...this.#list].some(other=>other.update.isConnected||this.#unanswered.has(other));if(!isAnyServed)this.#pauseMs=
Math.min(this.#pauseMs,PAUSE_MAX_MS2.allFailed);return this.#pauseMs}};var BATCH_REACH=4;function streamsMax(subscriptions){const isBrowser=globalThis.location!==void 0;if(isBrowser)
return Math.min(1+Math.floor(subscriptions/250),4);return Math.min(1+Math.floor(subscriptions/100),Math.
max(5,3+Math.floor(subscriptions/500)))}var StreamPool=class{#link;#all=[];#headers;constructor(link){
this.#link=link}add(subscription){this.#followHeaders();const weight=this.#streams.reduce((sum,stream2)=>sum+
stream2.weight,0);subscription.eventLength=Math.max(0,Math.floor(weight/Math.max(1,this.#size))-subscription.
item.length);const due=this.#streams.find(stream2=>stream2.isDue&&stream2.hasRoomFor(subscription));
if(due){due.add(subscription);this.#absorbUpTo(due,BATCH_REACH*due.weight);return}const stream=new Stream(
this.#link,this);stream.add(subscription);this.#all=[...this.#streams,stream];if(this.#streams.length>
streamsMax(this.#size))this.#merge(stream)}remove(subscription){if(!this.#all.some(stream=>stream.remove(
subscription)))return;this.#followHeaders();const allowed=streamsMax(this.#size);if(this.#streams.length>
allowed)this.#mergeLightest();if(allowed===1)this.#shrink()}onStreamRefused(stream){if(stream.size>0&&
!this.#merge(stream))this.#mergeLightest()}onSubscriptionRefused(){this.#shrink()}get#streams(){return this.#all.
filter(({size})=>size>0).sort((a,b)=>a.weight-b.weight)}get#size(){return this.#all.reduce((sum,{size})=>sum+
size,0)}#shrink(){for(const stream of this.#streams)stream.shrink()}#followHeaders(){const headers=this.#link.
headers();if(headers===this.#headers)return;this.#headers=headers;for(const stream of this.#streams)
stream.reopen()}#mergeLightest(){const[lightest]=this.#streams;if(lightest)this.#merge(lightest)}#merge(guest){
const hosts=this.#streams.filter(stream=>stream.canAbsorb(guest));const lack=({weight:weight2,credit})=>Math.
max(0,weight2-credit);const least=Math.min(...hosts.map(lack));const host=hosts.filter(stream=>lack(
stream)===least).pop();if(!host)return false;for(const stream of hosts)stream.credit+=least;host.credit=
0;const{weight}=host;host.absorb(guest);this.#absorbUpTo(host,weight);return true}#absorbUpTo(host,weight){
for(const stream of this.#streams){if(stream.weight<=weight&&host.canAbsorb(stream))host.absorb(stream)}}};var Subscriptions=class{#link;#pool;constructor(link){this.#link=link;this.#pool=new StreamPool(link)}add(subscription,signal){
const stop=()=>{signal?.removeEventListener("abort",stop);this.#pool.remove(subscription)};if(signal?.
aborted)return stop;signal?.addEventListener("abort",stop);this.#pool.add(subscription);return stop}async*outputs(name,args,deadlineMs,signal){
const state={};let wake=()=>void 0;const end=error=>{state.error=error;stop();wake()};const subscription=new Subscription(
name,args,()=>{const{output,error,isConnected}=subscription.update;if(isConnected)clearTimeout(timer);
if(error&&(isConnected||subscription.hasEnded))end(error);else if(isConnected)state.newest={output,result:subscription.
result};wake()});const stop=this.add(subscription,signal);const timer=setTimeout(()=>{end(subscription.
failure??this.#link.failure(void 0))},Math.min(deadlineMs,2**31-1));signal.addEventListener("abort",
()=>{wake()});try{for(let yielded;!signal.aborted;){const{newest,error}=state;if(newest&&newest.result!==
yielded){yielded=newest.result;yield newest.output}else if(error)throw error;else await new Promise(
resolve=>wake=resolve)}}finally{clearTimeout(timer);stop()}}};var decoder=new TextDecoder;function sendByFetch(url,common,init){const headers=new Headers(common);
new Headers(init.headers).forEach((value,name)=>{headers.set(name,value)});return fetch(url,{...init,
headers,cache:"no-store"})}function send(url,common,call){const{process,location}=globalThis;const name=/^https:/i.
test(url)?"node:https":"node:http";const http=location===void 0?process?.getBuiltinModule?.(name):void 0;
if(!http)return sendByFetch(url,common,call);return new Promise((resolve,reject)=>{const fail=cause=>{
reject(new TypeError("the request failed",{cause}))};const options={method:call.method??"GET",headers:{
...common,...call.headers}};const request=http.request(url,options,response=>{const parts=[];response.
on("data",part=>parts.push(part));response.on("error",fail);response.on("end",()=>{resolve(replyOf(url,
response,parts))})});request.on("error",fail);call.signal?.addEventListener("abort",()=>{request.destroy()});
request.end(call.body)})}function replyOf(url,{statusCode:status,headers},parts){const content=new Uint8Array(
parts.reduce((length,part)=>length+part.length,0));let offset=0;for(const part of parts){content.set(
part,offset);offset+=part.length}return{ok:status>=200&&status<300,status,type:"basic",url,headers:{
get:name=>headers[name]??null,has:name=>name in headers},text:()=>Promise.resolve(decoder.decode(content)),
arrayBuffer:()=>Promise.resolve(content.buffer)}}var DOUBTS_MAX=1e4;var URL_LENGTH_MAX=4e3;var Failed=class extends Error{status;answer;constructor(status,answer){
super(answer.reason??"no answer");this.status=status;this.answer=answer}};var Aborted=class extends Failed{get detail(){
return this.answer.detail}};var Unknown=class extends Failed{id=this.answer.id??""};function newId(){
return idAt(Date.now())}function idAt(unixMs){const random=hex(crypto.getRandomValues(new Uint8Array(
10)));const variant=(8+(parseInt(random.charAt(4),16)&3)).toString(16);const time=unixMs.toString(16).
padStart(12,"0");const digits=`${time}7${random.slice(1,4)}${variant}${random.slice(5)}`;return digits.
replace(/^(.{8})(.{4})(.{4})(.{4})/,"$1-$2-$3-$4-")}function toBytes(data){if(data instanceof Uint8Array)
return data;if(isHex2(data)){if(data.hex.length%2||/[^\da-f]/i.test(data.hex)){throw new TypeError("\
`hex` must have two hexadecimal digits for each byte")}return Uint8Array.from(data.hex.match(/../g)??
[],pair=>parseInt(pair,16))}if(typeof data!=="string")throw new TypeError("a key or value must be a \
string, a Uint8Array or { hex }");if(/\p{Surrogate}/u.test(data))throw new TypeError("the text has a\
n unpaired surrogate");return new TextEncoder().encode(data)}function isHex2(data){return typeof data===
"object"&&data!==null&&"hex"in data}function keyPath(key){return`/v1/kv/${hex(key)}?hex=true`}function rowPath(table,key){
return`/v1/kv/${encodeURIComponent(stringify2(key)??"")}?table=${encodeURIComponent(table)}`}function queryRequest(name,args,mode){
const path=`/v1/query/${encodeURIComponent(name)}?mode=${encodeURIComponent(mode)}`;const body=stringify2(
args)??"{}";const whole=`${path}&args=${encodeURIComponent(body)}`;if(whole.length<=URL_LENGTH_MAX)return[
whole,{method:"GET"}];return[path,{method:"POST",body,headers:{"Content-Type":"application/json"}}]}
function rowsQuery(prefix,{table,index,startingWith,from,to,reverse,mode}){const query={table,reverse:String(
reverse??false),mode:mode??"strict"};if(index!==void 0)query.index=index;if(startingWith!==void 0)query.
starting_with=startingWith;for(const[name,bound]of Object.entries({prefix,from,to})){const text=stringify2(
bound??[])??"[]";if(text!=="[]")query[name]=text}return query}function baseOf(node){const page=globalThis.
location?.href;const base=page!==void 0||node.includes("://")?node:"http://"+node;try{const url=new URL(
base,page);if(/^https?:$/.test(url.protocol)&&!url.username)return base.replace(/\/+$/,"")}catch{}throw new TypeError(
`"${node}" is not a node's address; give one like http://127.0.0.1:7480`)}function unknown(id,cause){
const reason=`the outcome of ${id} is unknown; resend it under this id, or resolve it: ${cause.message}`;
return new Unknown(cause.status,{outcome:"unknown",id,reason})}var Misdated=class extends Failed{};function decode(entry){
const part=(typed,raw)=>raw===void 0?typed:toBytes(raw);return[part(entry.key,entry.raw_key),part(entry.
value,entry.raw_value)]}var Plimsoll=class{nodes;headers;deadlineMs;#racer=new Racer;#doubts=new Set;#clock=new Clock;#asksForIds=false;#starting=new Set;#subscriptions=new Subscriptions(
{fetch:(url,init)=>this.#openStream(url,init),race:(attempt,closed)=>this.#race(attempt,closed),headers:()=>JSON.
stringify(this.headers),leave:node=>{this.#leave(node)},failure:cause=>this.#failure(cause)});constructor(nodes,{
token,deadlineMs=1e4}={}){if(typeof nodes==="string"||nodes.length===0){throw new TypeError('give an\
 array of at least one node, like ["http://127.0.0.1:7480"]')}if(token&&/[^ -~]/.test(token.trim())){
throw new TypeError("the token contains a line break or another invalid character")}this.nodes=[...nodes].
map(node=>baseOf(String(node)));this.headers=token?{Authorization:"Bearer "+token.trim()}:{};this.deadlineMs=
deadlineMs}async call(thunk,args,id){const path="/v1/call/"+encodeURIComponent(thunk);const body=stringify2(
args);if(this.#asksForIds)id??=await this.#idFor(thunk,args);return(await this.#submit("POST",path,body,
id)).output}refusal(_,error){return error instanceof Aborted?error.detail:void 0}async operations(operations,id){
const{output}=await this.#submit("POST","/v1/txn",stringify2({operations}),id);return output}async put(key,value,id){
const bytes=toBytes(key);const body=new Uint8Array(toBytes(value));if(bytes.length>0)return(await this.#submit(
"PUT",keyPath(bytes),body,id)).timestamp;const operations=[{put:{key:bytes,value:body}}];return(await this.#submit(
"POST","/v1/txn",stringify2({operations}),id)).timestamp}async putRow(table,key,row,id){return(await this.#submit(
"PUT",rowPath(table,key),stringify2(row),id)).timestamp}async updateRow(table,key,fields,id){return(await this.#submit(
"PATCH",rowPath(table,key),stringify2(fields),id)).timestamp}async delete(key,id){const bytes=toBytes(
key);if(bytes.length===0)return(await this.operations([{delete:{key}}],id))[0]===true;return(await this.#submit(
"DELETE",keyPath(bytes),void 0,id)).removed===true}async get(key,mode="strict"){const bytes=toBytes(
key);if(bytes.length===0){const[entry]=(await this.#page({to:"00",mode})).entries;return entry?toBytes(
entry.value):null}const path=`${keyPath(bytes)}&mode=${encodeURIComponent(mode)}`;return this.#race(
async(node,signal)=>{const response=await this.#request(node+path,{signal});if(response.ok)return valueOf(
response);const failed=await failureOf(response);const isOfNode=response.headers.has("plimsoll-at")||
response.type==="cors"&&!isUnrouted(failed);if(response.status===404&&isOfNode)return null;throw failed})}async*scan(prefix,how="\
strict"){const query=typeof how==="string"?{prefix:hex(toBytes(prefix??"")),mode:how}:rowsQuery(prefix,
how);for(;;){const page=await this.#page(query);for(const entry of page.entries)yield decode(entry);
if(page.next===null)return;query.after=page.next;query.mode="at:"+page.at}}watch(prefix="",after,{signal}={}){
const query=new URLSearchParams({hex:"true",prefix:hex(toBytes(prefix))});if(after)query.set("after",
after);return closable(signal,closed=>this.#changes(query,after?void 0:this.#startWatch(query,closed),
closed))}consume(feed,mark,{signal}={}){const post=(step,body,closed)=>{const path=`/v1/feeds/${encodeURIComponent(
feed)}/${step}`;const request={method:"POST",body:JSON.stringify(body),headers:{"Content-Type":"appl\
ication/json"}};const attempt=async(node,signal2)=>expectJson(await this.#request(node+path,{...request,
signal:signal2}),"continues");return this.#race(attempt,closed,FEED_HEDGE_MIN_MS)};return closable(signal,
closed=>batches({post,decode},mark??null,closed))}async query(name,args,mode="strict"){const[path,request]=queryRequest(
name,args,mode);try{return(await this.#fetch(path,"output",request)).output}catch(error){const isAborted=error instanceof
Failed&&error.answer.outcome==="aborted";throw isAborted?new Aborted(error.status,error.answer):error}}live(name,args,{
signal}={}){const outputs=closable(signal,closed=>this.#subscriptions.outputs(name,args,this.deadlineMs,
closed));return outputs}subscribe(name,args,listener,{signal}={}){if(typeof listener!=="function")throw new TypeError(
"the third argument of `subscribe` must be a function");const subscription=new Subscription(name,args,
()=>{listener({...subscription.update})});return this.#subscriptions.add(subscription,signal)}nextId(){
return idAt(this.#clock.now())}async status(id){return await this.#fetch("/v1/transactions/"+encodeURIComponent(
id),"outcome")}async resolve(id){try{const path=`/v1/transactions/${encodeURIComponent(id)}/resolve`;
return await this.#fetch(path,"outcome",{method:"POST"})}catch(error){throw error instanceof Failed&&
error.status!==400?unknown(id,error):error}}async#request(url,call){return this.#learnFrom(await send(
url,this.headers,call))}async#openStream(url,init){return this.#learnFrom(await sendByFetch(url,this.
headers,init))}#learnFrom(response){this.#clock.learn(response);this.#asksForIds||=response.headers.
get("plimsoll-ids")==="ask";return response}async#idFor(thunk,args){const body=stringify2({call:thunk,
arguments:args})??null;const headers={"Content-Type":"application/json"};return this.#race(async(node,signal)=>{
const response=await this.#request(node+"/v1/ids",{method:"POST",body,headers,signal});if(response.status<
400||response.status>=500){return(await expectJson(response,"id")).id}await response.body?.cancel();
return void 0})}#failure(cause){if(cause instanceof Failed)return cause;const why=cause instanceof Error?
`: ${String(cause.cause instanceof Error?cause.cause:cause)}`:"";return new Failed(null,{reason:`no \
node answers within ${String(this.deadlineMs)} ms${why}`})}async#race(attempt,closed,hedgeMinMs=0){if(this.#starting.
size>0)await Promise.all(this.#starting);return this.#raceAtOnce(attempt,closed,hedgeMinMs)}#raceAtOnce(attempt,closed,hedgeMinMs=0){
const{nodes,deadlineMs}=this;return this.#racer.run({nodes,deadlineMs,attempt,isFinal,timedOut:last=>this.#failure(
last),closed,hedgeMinMs})}#leave(node){this.nodes.sort((a,b)=>Number(a===node)-Number(b===node))}#fetch(path,field,request={}){
return this.#race(async(node,signal)=>expectJson(await this.#request(node+path,{...request,signal}),
field))}async#page(query){const parameters=new URLSearchParams({hex:"true",limit:"1000",...query});return await this.#fetch(
`/v1/scan?${parameters.toString()}`,"entries")}async#openWatch(query,node,signal){const response=await this.#openStream(
`${node}/v1/watch?${query.toString()}`,{signal});if(!response.ok)throw await failureOf(response);return{
node,reader:await EventReader.open(response)}}#startWatch(query,closed){const start=this.#raceAtOnce(
(node,signal)=>this.#openWatch(query,node,signal),closed);const ended=start.then(({reader})=>{if(closed.
aborted)reader.close();else closed.addEventListener("abort",reader.close)}).catch(()=>void 0).finally(
()=>this.#starting.delete(ended));this.#starting.add(ended);return start}async*#changes(query,start,closed){
const connect=()=>this.#race((node,signal)=>this.#openWatch(query,node,signal),closed);for(let hasBegun=false;!closed.
aborted;hasBegun=true){const opened=await(hasBegun||!start?connect():start).catch(error=>{if(!closed.
aborted&&(!hasBegun||isFinal(error)))throw error});if(!opened)continue;for await(const{id,event,data}of opened.
reader.events(closed)){const said=data?parse2(data):{};if(event==="end"){const failed=new Failed(said.
status??null,said);if(isFinal(failed))throw failed;break}if(id)query.set("after",id);if(said.changes)
yield{changes:said.changes,place:id??""}}this.#leave(opened.node);await new Promise(resolve=>setTimeout(
resolve,BACKOFF_MIN_MS))}}async#submit(method,path,body,given){const request={method,body:body??null};
try{return await this.#submitAs(given??this.nextId(),path,request,given==null)}catch(error){if(!(error instanceof
Misdated))throw error;return this.#submitAs(this.nextId(),path,request,false)}}async#submitAs(id,path,request,isReplaceable){
if(/[^ -~]/.test(id))throw new TypeError(`${JSON.stringify(id)} is not a transaction id; use newId()`);
const headers={"Idempotency-Key":id};if(typeof request.body==="string")headers["Content-Type"]="appl\
ication/json";const wasBornExpired=this.#clock.expiryTest();let inDoubt=0;let early;const sendTo=async(node,signal)=>{
inDoubt++;let time;try{const response=await this.#request(node+path,{...request,signal,headers});time=
isReplaceable?timeOf(response):void 0;return await expectJson(response,"timestamp")}catch(error){if(hadNoEffect(
error))inDoubt--;if(time!==void 0&&isFromFuture(error))early=error;const hasExpired=error instanceof
Failed&&error.answer.expired===true;throw hasExpired&&time!==void 0&&wasBornExpired(time)?new Misdated(
409,error.answer):error}};const sent=[];try{const committed=await this.#race(async(node,signal)=>{const attempt=early?
Promise.reject(early):sendTo(node,signal);sent.push(attempt);return attempt.catch(async error=>{if(early&&
error===early)await Promise.allSettled(sent);throw error})});this.#doubts.delete(id);return committed}catch(error){
if(!(error instanceof Failed)||error instanceof Misdated)throw error;if(early&&inDoubt===0&&isFromFuture(
error))throw new Misdated(error.status,error.answer);const isAborted=error.answer.outcome==="aborted"&&
hadNoEffect(error);if(isAborted&&!isFromFuture(error)){this.#doubts.delete(id)}else if(inDoubt>0||this.#doubts.
has(id)){this.#rememberDoubt(id);throw unknown(id,error)}throw isAborted?new Aborted(error.status,error.
answer):error}}#rememberDoubt(id){this.#doubts.add(id);const[oldest=id]=this.#doubts;if(this.#doubts.
size>DOUBTS_MAX)this.#doubts.delete(oldest)}};export{Aborted,Failed,Plimsoll,Unknown,newId,toBytes};
/*! Includes eventsource-parser:

MIT License

Copyright (c) 2026 Espen Hovlandsdal <espen@hovlandsdal.com>

Permission is hereby granted, free of charge, to any person obtaining a copy
of this software and associated documentation files (the "Software"), to deal
in the Software without restriction, including without limitation the rights
to use, copy, modify, merge, publish, distribute, sublicense, and/or sell
copies of the Software, and to permit persons to whom the Software is
furnished to do so, subject to the following conditions:

The above copyright notice and this permission notice shall be included in all
copies or substantial portions of the Software.

THE SOFTWARE IS PROVIDED "AS IS", WITHOUT WARRANTY OF ANY KIND, EXPRESS OR
IMPLIED, INCLUDING BUT NOT LIMITED TO THE WARRANTIES OF MERCHANTABILITY,
FITNESS FOR A PARTICULAR PURPOSE AND NONINFRINGEMENT. IN NO EVENT SHALL THE
AUTHORS OR COPYRIGHT HOLDERS BE LIABLE FOR ANY CLAIM, DAMAGES OR OTHER
LIABILITY, WHETHER IN AN ACTION OF CONTRACT, TORT OR OTHERWISE, ARISING FROM,
OUT OF OR IN CONNECTION WITH THE SOFTWARE OR THE USE OR OTHER DEALINGS IN THE
SOFTWARE.
*/
/*! Includes lossless-json:

The MIT License (MIT)

Copyright (c) 2016-2026 Jos de Jong

Permission is hereby granted, free of charge, to any person obtaining a copy of this software and associated documentation files (the "Software"), to deal in the Software without restriction, including without limitation the rights to use, copy, modify, merge, publish, distribute, sublicense, and/or sell copies of the Software, and to permit persons to whom the Software is furnished to do so, subject to the following conditions:

The above copyright notice and this permission notice shall be included in all copies or substantial portions of the Software.

THE SOFTWARE IS PROVIDED "AS IS", WITHOUT WARRANTY OF ANY KIND, EXPRESS OR IMPLIED, INCLUDING BUT NOT LIMITED TO THE WARRANTIES OF MERCHANTABILITY, FITNESS FOR A PARTICULAR PURPOSE AND NONINFRINGEMENT. IN NO EVENT SHALL THE AUTHORS OR COPYRIGHT HOLDERS BE LIABLE FOR ANY CLAIM, DAMAGES OR OTHER LIABILITY, WHETHER IN AN ACTION OF CONTRACT, TORT OR OTHERWISE, ARISING FROM, OUT OF OR IN CONNECTION WITH THE SOFTWARE OR THE USE OR OTHER DEALINGS IN THE SOFTWARE.
*/
